package reason

// Group is a section of the manual's list of codes.
type Group struct {
	Title string
	Codes []Code
}

// Code describes one reason code, such as KILLED_FOR_MEMORY. Each recommendation has reasons, whose codes say why a size is recommended,
// why a change waits, or what needs a person.
type Code struct {
	Name    string
	Meaning string

	resource string // the resource that the code is about; empty if it may be about any
	traits   traits
	risk     string // how the service suffers, in a word or two

	// A code that needs a person has one of these titles, under which `tidemark status` lists it.
	problem, warning string
}

const cpu, memory, replicas = "cpu", "memory", "replicas"

// traits are the properties by which programs treat a code, as a set of bits.
type traits uint

const (
	stopsAll      traits = 1 << iota // it forbids every change, including the repair of an earlier resize
	onlyDelays                       // it only says when or by whom a change may be made
	objects                          // it holds a change back because the change itself may be wrong or is forbidden
	override                         // the change is for a minimum or a pin (a size set by hand), or reverts one
	choice                           // the amount that it asks for is somebody's choice, and not what the service needs
	outOfMemory                      // the service has run out of memory, or is about to
	shortage                         // the service suffers, and needs a person while the raise is held back
	endsUnnoticed                    // no event reports that it is over
	crashes                          // replicas do not stay up
	misconfigured                    // a name or a label is wrong
)

var byName = func() map[string]*Code {
	codes := map[string]*Code{}
	for _, group := range Groups {
		for i := range group.Codes {
			codes[group.Codes[i].Name] = &group.Codes[i]
		}
	}
	return codes
}()

// unknown stands for a code that this build does not know.
var unknown Code

func find(code string) *Code {
	if found := byName[code]; found != nil {
		return found
	}
	return &unknown
}

func has(code string, anyOf traits) bool { return find(code).traits&anyOf != 0 }

// IsHold reports whether a code forbids every change, including the repair of an earlier resize.
func IsHold(code string) bool { return has(code, stopsAll) }

// IsWait reports whether a code says that a change waits.
func IsWait(code string) bool { return has(code, stopsAll|onlyDelays|objects) }

// OnlyDelays reports whether a code only says when or by whom a change may be made, such as COOL_DOWN. The other codes for which a change
// waits are against the change itself.
func OnlyDelays(code string) bool { return has(code, onlyDelays) }

// IsOverride reports whether a code says that a change is for an override, or for its end. An override is a pin, a minimum for certain
// hours or a team's minimum. The revert after a rolled-back release counts too.
func IsOverride(code string) bool { return has(code, override) }

// IsRevert reports whether a code says that the size from before a pin, a minimum or a rolled-back release comes back.
func IsRevert(code string) bool { return code == PlanEnded || code == RolledBack }

// IsChoice reports whether the amount that a reason with the code asks for is somebody's choice, and says nothing about what the service
// needs.
func IsChoice(code string) bool { return has(code, choice) }

// IsOutOfMemory reports whether a code says that a service has run out of memory, or is about to.
func IsOutOfMemory(code string) bool { return has(code, outOfMemory) }

// IsShortage reports whether a code says that a service suffers for lack of a resource, which the function Resource names.
func IsShortage(code string) bool { return has(code, shortage) }

// EndsUnnoticed reports whether only another evaluation can tell that a reason with the code is over.
func EndsUnnoticed(code string) bool { return has(code, endsUnnoticed) }

// IsCrashLoop reports whether a code says that replicas do not stay up.
func IsCrashLoop(code string) bool { return has(code, crashes) }

// IsMisconfigured reports whether a code says that a name or a label is wrong.
func IsMisconfigured(code string) bool { return has(code, misconfigured) }

// Resource returns "cpu", "memory" or "replicas" if a reason with the code is about that resource, and "" if it may be about any.
func Resource(code string) string { return find(code).resource }

// Risk returns how a service suffers if it has a reason with the code, in a word or two, or else "".
func Risk(code string) string { return find(code).risk }

// ProblemTitle returns the title of a code that the status lists among its problems, or "".
func ProblemTitle(code string) string { return find(code).problem }

// WarningTitle returns the title of a code that the status lists among its warnings, or "".
func WarningTitle(code string) string { return find(code).warning }

// Alerts are the codes that need a person. If a service has several, the one that comes first here is the cause of the others.
var Alerts = func() (codes []string) {
	for _, group := range Groups {
		for _, code := range group.Codes {
			if code.problem != "" || code.warning != "" {
				codes = append(codes, code.Name)
			}
		}
	}
	return codes
}()
