package teamview

import (
	"sync"
	"time"
)

// This file handles a cluster with several installations of Tidemark. Each writes Sizings, the custom resources that show teams their
// recommendations, and puts its name as their writer into a label. Two running installations must not overwrite each other's Sizings for
// ever, but the Sizings of an installation that is gone have to be taken over, or they would never be updated.

// These are variables for the tests.
var (
	// answerTime is how long a writer has to show that it runs.
	answerTime = 30 * time.Second
	// askAgainAfter is how long an answer, or the lack of one, stays valid.
	askAgainAfter = 10 * time.Minute
)

// otherWriters finds out whether the other writers of Sizings still run.
//
// To ask, this installation adds wantedByAnnotation to one of the other writer's Sizings. A writer that runs removes the annotation, as it
// undoes any edit, and that is its answer. Unlike a Lease, this needs no further permission, and costs nothing while there is only one
// installation. The question is asked in each namespace, because a writer may have given up only some namespaces.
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
	rivalAsked                     // it has been asked, and still has time to answer
	rivalRunning                   // it has answered
	rivalGone                      // it has not answered within answerTime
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

// ask sends a question to the writer of a Sizing. It records the question first, because the answer may arrive before send returns.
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
