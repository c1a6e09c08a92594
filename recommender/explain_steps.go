package recommender

import (
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// Step is the way to a part of a decision, such as one resource, in words and numbers.
type Step struct {
	Name   string
	Text   string
	Values []Value
	// Lines are the parts of Text, if the step is about a resource. Each starts from the amount of the one before. In a Decision,
	// the last one has the recommended amount.
	Lines []Line
}

// Line is one rule that was applied to a resource, and the amount that it has left.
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

// findStep returns what has been said of a resource, or nil.
func findStep(steps []Step, r size.Resource) *Step {
	i := slices.IndexFunc(steps, func(s Step) bool { return s.Name == r.String() })
	if i < 0 {
		return nil
	}
	return &steps[i]
}

// addLine continues the step of a resource, or begins it.
func addLine(steps *[]Step, r size.Resource, line Line) *Step {
	step := findStep(*steps, r)
	if step == nil {
		*steps = append(*steps, Step{Name: r.String(), Text: line.Text, Lines: append(make([]Line, 0, 4), line)})
		return &(*steps)[len(*steps)-1]
	}
	step.Text, step.Lines = step.Text+"; "+line.Text, append(step.Lines, line)
	return step
}

// step returns what has been said of a resource, or nil.
func (d *draft) step(r size.Resource) *Step { return findStep(d.Steps, r) }

// note says something about a resource that changes nothing.
func (d *draft) note(r size.Resource, text string) { addLine(&d.Steps, r, Line{text, d.Need.Get(r)}) }

// setNeed changes the need for a resource, and says why. Nothing else changes it, so the steps have no gaps.
func (d *draft) setNeed(r size.Resource, amount int64, why string) {
	d.Need.Set(r, amount)
	d.note(r, why)
}

// conclude ends the step of a resource with the recommended amount, unless it ends with that already.
func (d *draft) conclude(r size.Resource) {
	step, recommended := d.step(r), d.Recommended.Get(r)
	last := &step.Lines[len(step.Lines)-1]
	if amount := Amount(r, recommended); recommended > 0 && !strings.HasSuffix(last.Text, " "+amount) {
		addLine(&d.Steps, r, Line{"so the recommendation is " + amount, recommended})
		return
	}
	last.Amount = recommended // The policy may have rounded it by less than the text shows.
}
