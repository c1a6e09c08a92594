package simcluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// RecordKind says what has happened.
type RecordKind int

// The kinds of record.
const (
	Narrated    RecordKind = iota // only the text matters; an Event is in After, and has an actor
	Wrote                         // the actor has changed an object, from Before to After
	Created                       // the pod was admitted
	Refused                       // the API server has refused the pod to its controller
	Scheduled                     // the pod has got a node
	BecameReady                   // the pod began to serve
	Killed                        // the container was OOM-killed at Limit
	Restarted                     // the container was restarted for a resize
	Evicted                       // the actor has evicted the pod
	Preempted                     // the scheduler has removed the pod to make room for the pod For
	Replaced                      // the pod's controller has removed it in a rollout
	Deleted                       // the pod was removed for any other reason
	NodeOrdered                   // the autoscaler has ordered a node for the pod
)

// Record is an entry of the journal.
type Record struct {
	Time  time.Time
	Kind  RecordKind
	Actor string
	Text  string // for the story, which leaves out a record without one

	Pod, For      *corev1.Pod // as they were just before
	Container     string
	Limit         int64
	Before, After Object
}

func (c *Cluster) record(r Record) {
	r.Time = c.now
	c.journal = append(c.journal, r)
}

// Narrate adds a line to the story.
func (c *Cluster) Narrate(format string, args ...any) {
	c.record(Record{Text: fmt.Sprintf(format, args...)})
}

// Journal returns all that has happened, oldest first.
func (c *Cluster) Journal() []Record { return slices.Clip(c.journal) }

// addEvent stores an Event. Those of others than Kubernetes' own parts go into the story, since they say why somebody has acted.
func (c *Cluster) addEvent(actor string, event *corev1.Event) {
	c.insert(event)
	if actor != "" {
		c.record(Record{Actor: actor, After: event, Text: fmt.Sprintf("%s, of %s: %s", actor, event.InvolvedObject.Name, event.Message)})
	}
}

// report writes an Event about an object, or renews the last one with that reason.
func (c *Cluster) report(object Object, reason, message string) {
	now := metav1.NewTime(c.now)
	event := &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Namespace: object.GetNamespace(), Name: string(object.GetUID()) + "." + reason},
		InvolvedObject: corev1.ObjectReference{Kind: kindOf(object), Namespace: object.GetNamespace(), Name: object.GetName(), UID: object.GetUID()},
		Reason:         reason, Message: message, Count: 1, FirstTimestamp: now, LastTimestamp: now,
	}
	if Latest(c, event) == nil {
		c.addEvent("", event)
		return
	}
	modify(c, event, func(event *corev1.Event) {
		event.Message, event.LastTimestamp = message, now
		event.Count++
	})
}

// storyMemory is how many lines back Story looks for a line that repeats.
const storyMemory = 8

// Story tells what has happened since a time, with the minutes and seconds from then on. A line that repeats stands once, with a count.
func (c *Cluster) Story(since time.Time) string {
	type line struct {
		text        string
		first, last time.Duration
		count       int
	}
	var lines []*line
	loopStart := 0 // No line is merged across one that ends a loop.
	for _, r := range c.journal {
		if r.Text == "" || r.Time.Before(since) {
			continue
		}
		at, recent := r.Time.Sub(since), lines[max(loopStart, len(lines)-storyMemory):]
		if i := slices.IndexFunc(recent, func(l *line) bool { return l.text == r.Text }); i >= 0 {
			recent[i].last = at
			recent[i].count++
			continue
		}
		lines = append(lines, &line{r.Text, at, at, 1})
		if !r.repeatsQuietly() {
			loopStart = len(lines)
		}
	}
	clock := func(d time.Duration) string { return fmt.Sprintf("%d:%02d", int(d.Minutes()), int(d.Seconds())%60) }
	var story strings.Builder
	for _, l := range lines {
		fmt.Fprintf(&story, "%6s  %s", clock(l.first), l.text)
		if l.count > 1 {
			fmt.Fprintf(&story, " (%d times until %s)", l.count, clock(l.last))
		}
		story.WriteByte('\n')
	}
	return story.String()
}

// repeatsQuietly reports whether the record may be part of a loop, such as kills and restarts. Pods that come and go always get a line.
func (r Record) repeatsQuietly() bool {
	return slices.Contains([]RecordKind{Narrated, Refused, BecameReady, Killed}, r.Kind)
}
