package teamview

import (
	"sync"
	"time"
)

// These are variables for the tests.
var (
	// answerTime is how long a writer has to show that it runs.
	answerTime = 30 * time.Second
	// askAgainAfter is how long its answer, or its silence, counts.
	askAgainAfter = 10 * time.Minute
)

// rivals finds out whether the other writers of Sizings still run. Two installations would otherwise overwrite each other for ever, or
// else the Sizings of one that is gone would stay as they are.
//
// The question is an annotation on one of the rival's Sizings, which a writer undoes like any edit. Unlike a Lease, that needs no further
// right, and costs nothing while there is one installation. It is asked in each namespace, as a writer may have given up only some.
type rivals struct {
	mu        sync.Mutex
	questions map[rival]question
}

type rival struct{ writer, namespace string }

type question struct {
	time       time.Time
	isAnswered bool
}

type rivalState int

const (
	rivalUnknown rivalState = iota // it has to be asked
	rivalAsked
	rivalRunning
	rivalGone
)

func rivalOf(s *sizing) rival { return rival{s.writer, s.key.Namespace} }

// stateOf returns what is known of the writer of a Sizing, and for how long that holds.
func (r *rivals) stateOf(s *sizing) (rivalState, time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.questions[rivalOf(s)]
	switch age := time.Since(q.time); {
	case age >= askAgainAfter:
		return rivalUnknown, 0
	case q.isAnswered:
		return rivalRunning, askAgainAfter - age
	case age < answerTime:
		return rivalAsked, answerTime - age
	default:
		return rivalGone, askAgainAfter - age
	}
}

// ask notes the question before it is sent, because the answer may arrive before send returns.
func (r *rivals) ask(s *sizing, send func() error) error {
	r.mu.Lock()
	for other, q := range r.questions {
		if time.Since(q.time) >= askAgainAfter {
			delete(r.questions, other)
		}
	}
	r.questions[rivalOf(s)] = question{time: time.Now()}
	r.mu.Unlock()
	err := send()
	if err != nil {
		r.mu.Lock()
		delete(r.questions, rivalOf(s))
		r.mu.Unlock()
	}
	return err
}

// recordWrite takes any new version of a Sizing, other than a question, as a sign that its writer runs.
func (r *rivals) recordWrite(s *sizing) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q, ok := r.questions[rivalOf(s)]; ok && !s.isWanted {
		r.questions[rivalOf(s)] = question{time: q.time, isAnswered: true}
	}
}
