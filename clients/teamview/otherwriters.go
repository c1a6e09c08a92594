package teamview

import (
	"sync"
	"time"
)

// This file handles a cluster with several installations of Tidemark. Each writes Sizings, the custom resources that show teams their
// recommendations, and puts its name as their writer into a label. Two running installations must not overwrite each other's Sizings for
// ever, but the Sizings of an installation that is gone have to be taken over, or they would never be updated.

// These are variables so that tests can shorten them.
var (
	// answerTime is how long a writer has to show that it runs.
	answerTime = 30 * time.Second
	// askAgainAfter is how long an answer, or the lack of one, stays valid.
	askAgainAfter = 10 * time.Minute
)

// otherWriters finds out whether the other writers of Sizings still run.
//
// To ask, this installation adds the annotation wantedByAnnotation to one of the other writer's Sizings. A running writer undoes every edit
// of its Sizings, so it removes the annotation, and that is its answer. Unlike a Lease, this needs no further permission, and costs nothing
// while there is only one installation. The question is asked in each namespace, because a writer may still run but no longer serve that
// namespace.
type otherWriters struct {
	mu        sync.Mutex
	questions map[otherWriter]question
}

type otherWriter struct{ writer, namespace string }

type question struct {
	time       time.Time
	isAnswered bool
}

type writerState int

const (
	writerUnknown writerState = iota // it has to be asked
	writerAsked                      // it has been asked, and still has time to answer
	writerRunning                    // it has answered
	writerGone                       // it has not answered within answerTime
)

func otherWriterOf(s *sizing) otherWriter { return otherWriter{s.writer, s.key.Namespace} }

// stateOf returns what is known of the writer of a Sizing, and for how long that holds.
func (r *otherWriters) stateOf(s *sizing) (writerState, time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q := r.questions[otherWriterOf(s)]
	switch age := time.Since(q.time); {
	case age >= askAgainAfter:
		return writerUnknown, 0
	case q.isAnswered:
		return writerRunning, askAgainAfter - age
	case age < answerTime:
		return writerAsked, answerTime - age
	default:
		return writerGone, askAgainAfter - age
	}
}

// ask sends a question to the writer of a Sizing. It records the question first, because the answer may arrive before send returns.
func (r *otherWriters) ask(s *sizing, send func() error) error {
	r.mu.Lock()
	// Forget expired questions, so that the map does not grow.
	for other, q := range r.questions {
		if time.Since(q.time) >= askAgainAfter {
			delete(r.questions, other)
		}
	}
	r.questions[otherWriterOf(s)] = question{time: time.Now()}
	r.mu.Unlock()
	err := send()
	if err != nil {
		r.mu.Lock()
		delete(r.questions, otherWriterOf(s))
		r.mu.Unlock()
	}
	return err
}

// recordWrite is called for each new version of a Sizing, and takes it as the answer of its writer. A version that still has
// wantedByAnnotation (isWanted) does not count, because that write may be the question itself.
func (r *otherWriters) recordWrite(s *sizing) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if q, ok := r.questions[otherWriterOf(s)]; ok && !s.isWanted {
		r.questions[otherWriterOf(s)] = question{time: q.time, isAnswered: true}
	}
}
