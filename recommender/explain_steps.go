package recommender

import (
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file builds the explanation of how each recommended amount was calculated. The explanation of memory could have three lines: the
// peak usage was 800 MiB; with headroom that is 920 MiB; rounded up, it is 1 GiB. Each stage of a decision appends its own line to the
// draft, which is the decision while it is being computed.

// Step explains one part of a decision, such as the amount of one resource, in words and numbers.
type Step struct {
	Name   string // for a step about a resource, the name of that resource
	Text   string
	Values []Value
	// Lines are the parts of Text, if the step is about a resource. Each line continues from the amount of the line before it. In a
	// Decision, the last line has the recommended amount.
	Lines []Line
}

// Line is one calculation that was applied to a resource, and the amount that resulted from it.
type Line struct {
	Text   string
	Amount int64
}

// Value is a number of a step, in the unit its name says.
type Value struct {
	Name  string
	Value float64
}

// resource returns the resource that the step is about, if it is about one.
func (s Step) resource() (r size.Resource, ok bool) {
	i := slices.IndexFunc(size.Resources[:], func(r size.Resource) bool { return r.String() == s.Name })
	return size.Resource(i), i >= 0
}

// findStep returns the step about a resource, or nil.
func findStep(steps []Step, r size.Resource) *Step {
	i := slices.IndexFunc(steps, func(s Step) bool { return s.Name == r.String() })
	if i < 0 {
		return nil
	}
	return &steps[i]
}

// addLine appends a line to the step about a resource. It creates the step if there is none yet.
func addLine(steps *[]Step, r size.Resource, line Line) *Step {
	step := findStep(*steps, r)
	if step == nil {
		*steps = append(*steps, Step{Name: r.String(), Text: line.Text, Lines: append(make([]Line, 0, 4), line)})
		return &(*steps)[len(*steps)-1]
	}
	step.Text, step.Lines = step.Text+"; "+line.Text, append(step.Lines, line)
	return step
}

// step returns the decision's step about a resource, or nil.
func (d *draft) step(r size.Resource) *Step { return findStep(d.Steps, r) }

// note adds a line to the explanation of a resource, without changing the amount.
func (d *draft) note(r size.Resource, text string) { addLine(&d.Steps, r, Line{text, d.Need.Get(r)}) }

// setNeed changes the amount of a resource that the service needs, and adds a line that says why. The policy's rule computes the first
// amount from the usage, and every later change goes through setNeed, so that the explanation has no gaps.
func (d *draft) setNeed(r size.Resource, amount int64, why string) {
	d.Need.Set(r, amount)
	d.note(r, why)
}

// conclude ends the step of a resource with the recommended amount, unless the text of its last line already ends with that amount. A
// recommended amount of 0 means that there is no recommendation, so it gets no line.
func (d *draft) conclude(r size.Resource) {
	step, recommended := d.step(r), d.Recommended.Get(r)
	last := &step.Lines[len(step.Lines)-1]
	if amount := Amount(r, recommended); recommended > 0 && !strings.HasSuffix(last.Text, " "+amount) {
		addLine(&d.Steps, r, Line{"so the recommendation is " + amount, recommended})
		return
	}
	last.Amount = recommended // The policy may have rounded it by less than the text shows.
}
