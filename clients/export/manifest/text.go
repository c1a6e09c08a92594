package manifest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file writes the text for the pull request of an export, in Markdown. The text has a summary with a table (summary.go), the services
// that are left out (leftout.go), and the place and the reasons of each change.
//
// A Placement is the result of an export, and a Change is what it writes for one service, which is one container of a workload. In a
// Change, amounts describes the written requests and limits of each resource. setting is a sentence that is set if an option such as -Xmx
// of a JVM needs more memory than is recommended.

const introduction = "Tidemark has compared what these containers reserve with what they have used. A request is what a container reserves on its " +
	"node, and a limit is the most that it may use."

const (
	// maxTextLength leaves room for headings within the 65,536 characters that GitHub allows a pull request.
	maxTextLength = 62_000
	// leastForLeftOut is the length that is reserved for the services that are left out, however long the table of changes is.
	leastForLeftOut = 8_000
)

// Text returns the lines of a text for a pull request, in Markdown that also reads well in a terminal. The lines may contain control
// characters, which the caller has to escape. The verb is "changed" or "would change".
//
// The length is shared out in this order: the summary and its table, then up to two thirds of the rest for the services that are left out,
// and then the reasons of the changes. So those reasons are the first to go if the text would be too long.
func (p *Placement) Text(verb string) []string {
	lines, leftOut := []string{p.count(verb), ""}, slices.Concat(p.LeftOut, p.Kept)
	if len(p.Changed) > 0 {
		lines = append(lines, p.summary()...)
		reserved := lengthOf(describeLeftOut(leftOut, leastForLeftOut))
		lines = append(lines, cutList(p.table(), maxTextLength-reserved-lengthOf(lines))...)
	}
	lines = append(lines, describeLeftOut(leftOut, max(leastForLeftOut, (maxTextLength-lengthOf(lines))*2/3))...)
	lines = append(lines, p.describeChanged(maxTextLength-lengthOf(lines))...)
	return lines[:len(lines)-1] // Each part ends with an empty line.
}

func lengthOf(lines []string) (length int) {
	for _, line := range lines {
		length += len(line) + len("\n")
	}
	return length
}

// cutList returns as many rows or items as fit, and counts the others.
func cutList(lines []string, maxLength int) []string {
	for i := range lines {
		maxLength -= lengthOf(lines[i : i+1])
		if maxLength < 0 {
			return append(lines[:i], "", fmt.Sprintf("There is no room for %d more.", len(lines)-i), "")
		}
	}
	return append(lines, "")
}

// describeChanged returns the place and the reasons of as many changes as fit.
func (p *Placement) describeChanged(maxLength int) []string {
	if len(p.Changed) == 0 {
		return nil
	}
	lines := []string{"## Changes", "", introduction, ""}
	for i, c := range p.Changed {
		section := c.section()
		maxLength -= lengthOf(section)
		if maxLength < 0 {
			rest := phrase.Count(len(p.Changed)-i, "more change")
			return append(lines, "There is no room for the reasons of "+rest+". `tidemark explain SERVICE` has them.", "")
		}
		lines = append(lines, section...)
	}
	return lines
}

func (c Change) section() []string {
	where := listSome(c.places)
	if c.value != "" {
		where += ", by the Helm value " + c.value + " (unproven)"
	}
	lines := []string{"### " + asText(c.GetService()), "", asText(asSentence(c.describeContainer() + " is sized in " + where)), ""}
	for _, item := range c.items() {
		lines = append(lines, "- "+asText(item))
	}
	return append(lines, "")
}

func (e Entry) describeContainer() string {
	w := e.GetWorkload()
	if w == nil {
		return "the service"
	}
	return fmt.Sprintf("the container %s of the %s %s/%s", w.GetContainer(), w.GetKind(), w.GetNamespace(), w.GetName())
}

// items returns one item for each resource that changes, with its reasons, and then what else a reviewer should know.
func (c Change) items() (items []string) {
	for _, r := range size.Resources {
		var sentences []string
		switch {
		case len(c.amounts[r]) > 0:
			sentences = c.describeAmounts(r)
		case r == size.Memory && c.keepsMemory:
			sentences = []string{"memory stays as it is: " + c.setting}
		default:
			sentences = c.holdsOf(r) // The resource stays. These say why, if a change of it has to wait.
		}
		if len(sentences) == 0 {
			continue
		}
		for i := range sentences {
			sentences[i] = asSentence(sentences[i])
		}
		items = append(items, strings.Join(sentences, " "))
	}
	for _, message := range c.otherReasons() {
		items = append(items, asSentence(message))
	}
	for _, caution := range c.cautions {
		items = append(items, asSentence("note: "+caution))
	}
	return items
}

// describeAmounts says which amounts of a resource are written, and why. Under --all, an amount may be written only because the pods have
// been resized in place, and the file has to catch up with them.
func (c Change) describeAmounts(r size.Resource) []string {
	reasons := []string{r.String() + ": " + strings.Join(c.amounts[r], ", ")}
	if !c.changes(r) && c.setting == "" {
		return append(reasons, "the cluster has that already")
	}
	if cause := sentence.ExportedCause(c.published, c.changeOf(r)); cause != "" && c.changes(r) {
		reasons[0] += ", because " + cause
	}
	if r == size.Memory && c.setting != "" {
		reasons = append(reasons, c.setting)
	}
	// Partial is set if the policy's max_change allows only a part of the way to the recommended size. If a setting has decided the memory,
	// that is the reason for the difference instead.
	if goal := c.GetRecommended(); c.GetPartial() != nil && (r != size.Memory || c.setting == "") {
		if amount := [...]int64{int64(goal.GetCpuMillis()), goal.GetMemoryBytes(), int64(goal.GetReplicas())}[r]; amount != c.Requests.Get(r) {
			reasons = append(reasons, "this is one step towards "+r.Format(amount)+", as the policy limits each change")
		}
	}
	return reasons
}

// asSentence begins a text with a capital letter, and ends it with a full stop.
func asSentence(text string) string {
	if text != "" && text[0] >= 'a' && text[0] <= 'z' {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return strings.TrimSuffix(text, ".") + "."
}

var (
	// spanOrWord matches a word, or a span in backticks together with the characters that touch it.
	spanOrWord = regexp.MustCompile("\\S*`[^`]+`\\S*|\\S+")
	// plainSpan matches a span in backticks that has only punctuation around it.
	plainSpan = regexp.MustCompile("^\\(?`[^`]+`[).,;:]*$")
	// hasMarkup matches what GitHub may read as formatting, HTML, a link, a mention or a formula.
	hasMarkup = regexp.MustCompile("[`<>\\[\\]*&~\\\\@#$]|://|www\\.|^_|\\W_")
)

// asText returns a text that Markdown shows as it is. Names, paths and messages come from other people, so a word that could be a link, an
// image or a mention becomes code. What is code already stays so.
func asText(text string) string {
	return spanOrWord.ReplaceAllStringFunc(text, func(word string) string {
		if plainSpan.MatchString(word) || !hasMarkup.MatchString(word) {
			return word
		}
		code := strings.TrimRight(word, ".,;:")
		return "`" + strings.ReplaceAll(code, "`", "'") + "`" + word[len(code):]
	})
}
