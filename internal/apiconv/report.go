package apiconv

// NotStarted begins the message of a deferred scale-down if the agent knows that it has taken nothing away yet. Any other
// deferred scale-down may be under way.
const NotStarted = "not started: "
