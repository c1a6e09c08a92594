package model

// LabelsMissing is the label of a service whose other labels are incomplete, because its source
// cannot read them or there are too many. Its value is a short cause. The server does not scale
// such a service down if a missing label could select another policy.
const LabelsMissing = "tidemark.dev/labels-missing"
