package sentence

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the words for the causes and obstacles of a change, as in "Raised memory from 1Gi to 2Gi, because it was OOM-killed at
// 1Gi." The recommender supplies a finding: the code of a reason, with an amount or an end if it has one. Clause turns that into the part
// after "because" or "but".
//
// In these texts, "it" is the service: one container of a workload. An obstacle is what holds a change back. A pin is a size that a person
// has chosen, and a hold stops all changes. A recommendation's reasons each have a code, and a longer message of their own.

// wording says how a reason reads after "because" or "but". For a code without a wording, the sentence quotes the reason's message.
type wording struct {
	plain      string // for when only the code is known, as for old changes
	withAmount string // has a %s for the amount of the finding
	withEnd    string // has a %s for the time at which the finding ends
	// quotes says to prefer the reason's own message to the plain text, because the message names a setting or a bound.
	quotes bool
	// direction is up or down for a reason that can ask for only one of them.
	direction int
	// isAboutLimit says that people expect to read how the limit has changed, and not the request.
	isAboutLimit bool
}

const up, down = 1, -1

var wordings = map[string]wording{
	reason.NeedsMoreCPU:      {direction: up, quotes: true, plain: "it needed more", withAmount: "it used %s when it was busy"},
	reason.NeedsLessCPU:      {direction: down, quotes: true, plain: "it needed less", withAmount: "it rarely used more than %s"},
	reason.NeedsMoreMemory:   {direction: up, quotes: true, plain: "it needed more", withAmount: "its usage reached %s"},
	reason.NeedsLessMemory:   {direction: down, quotes: true, plain: "it needed less", withAmount: "it used at most %s"},
	reason.SizedElsewhere:    {plain: "its largest node pool got that size"},
	reason.NeedsMoreReplicas: {direction: up, quotes: true, plain: "it needed more"},
	reason.NeedsLessReplicas: {direction: down, quotes: true, plain: "it needed fewer"},

	reason.KilledForMemory:   {direction: up, isAboutLimit: true, plain: "it was OOM-killed", withAmount: "it was OOM-killed at %s"},
	reason.RefusedForMemory:  {direction: up, isAboutLimit: true, plain: "it ran out of memory", withAmount: "it ran out of memory at %s"},
	reason.NearMemoryLimit:   {direction: up, isAboutLimit: true, plain: "it was about to run out of memory"},
	reason.NearLimitCap:      {direction: up, plain: "it fills whatever memory it gets, as a cache does"},
	reason.LimitAbovePeak:    {direction: up, isAboutLimit: true, plain: "its usage came close to the limit"},
	reason.MemoryUsed:        {direction: up, plain: "it needed more", withAmount: "its usage reached %s"},
	reason.MemoryFollows:     {direction: up, plain: "an earlier scale-down seemed to shrink its cache, or was undone"},
	reason.EvictedForMemory:  {direction: up, plain: "it was evicted for using more memory than it requested"},
	reason.Thrashing:         {direction: up, isAboutLimit: true, plain: "it was thrashing for lack of page cache"},
	reason.PageCache:         {direction: up, plain: "its page cache needs room"},
	reason.CacheProbe:        {direction: up, plain: "its page cache is probed in small steps"},
	reason.EngineSetting:     {direction: up, isAboutLimit: true, quotes: true, plain: "its configured cache or heap needs that"},
	reason.ScaleDownReverted: {direction: up, isAboutLimit: true, quotes: true, plain: "it suffered after the last scale-down"},
	reason.ScaleDownFailed:   {direction: up, plain: "it suffered after an earlier scale-down"},
	reason.InitReserves:      {direction: up, plain: "an init container reserves that much anyway"},

	reason.CPUAtLimit:   {direction: up, isAboutLimit: true, plain: "it was throttled", withAmount: "it was throttled at %s"},
	reason.NearCPULimit: {direction: up, isAboutLimit: true, plain: "it was about to be throttled"},
	reason.CPUStarved:   {direction: up, plain: "it waited for CPU on a busy node"},
	reason.CPUPeak:      {direction: up, isAboutLimit: true, plain: "it has short peaks that a lower limit throttles"},
	reason.Routine:      {plain: "its request follows the usage"},
	reason.CPUUsed:      {direction: up, plain: "its recent load needs that"},
	reason.CPUThrottled: {direction: up, plain: "it was recently throttled"},
	reason.LastingCPU:   {direction: up, plain: "it had that much before the surge"},
	reason.CPUGivenBack: {direction: down, isAboutLimit: true, quotes: true, plain: "the surge is over"},

	reason.Withdrawn:     {direction: up, plain: "its scale-down was withdrawn halfway"},
	reason.OwnersSize:    {plain: "somebody chose that size"},
	reason.MinHours:      {direction: up, plain: "the policy has a minimum for these hours"},
	reason.TeamMinimum:   {direction: up, plain: "its team set a minimum", withAmount: "its team asks for at least %s"},
	reason.PlanEnded:     {quotes: true, plain: "the pin or minimum that set its size has ended"},
	reason.RolledBack:    {direction: down, quotes: true, plain: "the release that needed more has been rolled back"},
	reason.PolicySize:    {quotes: true, plain: "the policy asks for that size"},
	reason.PolicyMaximum: {direction: down, quotes: true, plain: "that is its maximum"},

	reason.Brake:           {plain: "it waits its turn, as only a few services are scaled down each hour"},
	reason.RescueFirst:     {plain: "an urgent raise goes first"},
	reason.CoolDown:        {plain: "its last change is too recent", withEnd: "its last change is too recent, so it waits until %s"},
	reason.OutsideHours:    {plain: "the policy allows that only at certain hours", withEnd: "the policy allows no scale-down before %s"},
	reason.LargestChange:   {plain: "the policy allows only a part of the change at once"},
	reason.PlanAhead:       {plain: "a pin or a minimum would undo that within an hour"},
	reason.NewService:      {plain: "it is too new for a scale-down", withEnd: "it is too new for a scale-down before %s"},
	reason.MissingData:     {plain: "too little of its usage is known"},
	reason.SettingUnknown:  {plain: "the size of its cache or heap is unknown: set the annotation tidemark.dev/memory-setting, such as to 2Gi or none"},
	reason.Placeholder:     {plain: "its pods seem to keep room free for others"},
	reason.TemplateCopied:  {plain: "its template is copied to another workload"},
	reason.MemoryNeeded:    {plain: "it needs more than that"},
	reason.UnlikelyUse:     {plain: "that usage is probably reported in the wrong unit"},
	reason.UnlikelyKills:   {plain: "its exporter probably repeats an old OOM kill"},
	reason.TooManyRaises:   {plain: "it was raised three times within a day"},
	reason.Autoscaled:      {quotes: true, plain: "its HPA decides that"},
	reason.NeedsRestart:    {plain: "a scale-down needs a restart, which its disruption setting does not allow"},
	reason.NextRelease:     {plain: "that needs a restart, so new pods get it, as at its next release"},
	reason.Thrashed:        {plain: "it has thrashed for lack of page cache"},
	reason.ReplicasDown:    {plain: "replicas keep crashing or cannot start"},
	reason.TakenBack:       {plain: "something keeps reverting that change", withEnd: "something keeps reverting that change, so it waits until %s"},
	reason.RepeatedCrashes: {plain: "it has crashed repeatedly"},
	reason.Evicted:         {plain: "a node has evicted it for lack of memory"},

	// The reasons below are never quoted, because a sentence is shown to the team that owns the service. Their messages are for whoever
	// runs Tidemark, and may name workloads of other teams. So may the explanation that a person types when holding or undoing the changes
	// of all services at once.
	reason.Hold:             {plain: "all changes are put on hold", withEnd: "all changes are put on hold until %s"},
	reason.Pinned:           {plain: "it is pinned", withEnd: "it is pinned until %s"},
	reason.PolicyUncertain:  {plain: "Tidemark cannot tell which policy or settings apply to it"},
	reason.ConfigInvalid:    {plain: "the Tidemark server cannot read its configuration"},
	reason.DataLost:         {plain: "the Tidemark server has lost data"},
	reason.RowsMissing:      {plain: "the Tidemark server has lost data"},
	reason.SizeRefused:      {plain: "the Tidemark server has refused its latest size"},
	reason.SizeUnconfirmed:  {plain: "the Tidemark server waits for a source to confirm its size"},
	reason.OverridesUnknown: {plain: "the Tidemark server cannot read its holds and pins"},
	reason.LeaseLost:        {plain: "the Tidemark server has lost its Lease"},
	reason.SecondServer:     {plain: "another Tidemark server may be using the same tables"},
	reason.EvaluationFailed: {plain: "its evaluations keep failing"},
}

// Causes puts the verdicts of a decision into words. The verdict of a resource has up to three findings: the cause that calls for a change,
// the obstacle that holds it back, and the floor, which is a lower bound at which a scale-down stops.
func Causes(d *recommender.Decision) (causes []*tidemarkv1.Cause) {
	for _, r := range size.Resources {
		v := d.Verdicts[r]
		if v == (recommender.Verdict{}) {
			continue
		}
		cause := &tidemarkv1.Cause{Resource: model.ResourceKey(r), Reason: Clause(r, v.Cause), Obstacle: Clause(r, v.Obstacle), Urgent: v.Urgent}
		if floor := Clause(r, v.Floor); floor != nil {
			cause.Reason.Message += " (it keeps more than that, as " + floor.GetMessage() + ")"
		}
		causes = append(causes, cause)
	}
	return causes
}

// CauseOf returns what a recommendation says about one resource, or nil.
func CauseOf(r *tidemarkv1.Recommendation, resource size.Resource) *tidemarkv1.Cause {
	for _, cause := range r.GetCauses() {
		if cause.GetResource() == model.ResourceKey(resource) {
			return cause
		}
	}
	return nil
}

// Clause returns a finding about a resource as a reason whose message can follow "because" or "but". It is nil for the zero finding.
func Clause(r size.Resource, f recommender.Finding) *tidemarkv1.Reason {
	if f.Code == "" {
		return nil
	}
	w, hasWording := wordings[f.Code]
	text := w.plain
	switch {
	case w.withAmount != "" && f.Amount > 0:
		text = fmt.Sprintf(w.withAmount, FormatAmount(r, f.Amount))
	case w.withEnd != "" && !f.End.IsZero():
		text = fmt.Sprintf(w.withEnd, recommender.Date(f.End))
	case f.Amount > 0 && w.quotes: // The message has the amount rounded, and the sentence has it exactly.
		text = quote(strings.Replace(f.Message, " "+recommender.Amount(r, f.Amount), " "+FormatAmount(r, f.Amount), 1))
	case f.IsBarelySeen: // Too few runs of the service were measured, and only the message says how few.
		text = quote(f.Message)
	case w.quotes || !hasWording:
		text = cmp.Or(quote(f.Message), w.plain)
	}
	if f.Release != "" { // Only one release was short of memory: "it was OOM-killed" becomes "its release 7c9b6 was OOM-killed".
		text = strings.Replace(text, "it", "its release "+f.Release, 1)
	}
	return &tidemarkv1.Reason{Code: f.Code, Message: text}
}

// clauseOf is like Clause, for a reason of which only the code and perhaps the message are known. Without an amount, the resource that it
// passes to Clause does not matter.
func clauseOf(code, message string) *tidemarkv1.Reason {
	return Clause(size.Replicas, recommender.Finding{Reason: recommender.Reason{Code: code, Message: message}})
}

// maxQuoteLength is how many characters of a message a sentence quotes.
const maxQuoteLength = 300

var units = strings.NewReplacer(" GiB", "Gi", " MiB", "Mi")

// quote returns a message as a part of a sentence. A message may contain text from people and from other programs, and is printed in
// terminals. So it is reduced to one line of printable characters.
func quote(message string) string {
	words := strings.FieldsFunc(message, func(c rune) bool { return c == ' ' || !unicode.IsPrint(c) })
	text := strings.TrimRight(units.Replace(strings.Join(words, " ")), ". ")
	if short := model.ValidText(text, maxQuoteLength); len(short) < len(text) {
		return short + "…"
	}
	return model.ValidText(text, maxQuoteLength)
}

// finish makes a sentence of a clause.
func finish(clause string) string {
	if clause == "" {
		return ""
	}
	if !strings.HasSuffix(clause, "…") && !strings.HasSuffix(clause, "?") {
		clause += "."
	}
	first, length := utf8.DecodeRuneInString(clause)
	return string(unicode.ToUpper(first)) + clause[length:]
}

// FormatAmount prints an amount as people write it in a manifest, rounded: "500m", "2 cores", "1280Mi", "12.5Gi", "3".
func FormatAmount(r size.Resource, amount int64) string {
	const mebibyte = 1 << 20
	switch {
	case r == size.CPU && amount >= 1000:
		return recommender.Amount(r, amount)
	case r == size.Memory && amount >= 10<<30: // Five digits of mebibytes say nothing at a glance.
		return units.Replace(recommender.Amount(r, amount))
	case r == size.Memory && amount >= mebibyte:
		mebibytes := int64(math.Round(float64(amount) / mebibyte))
		if mebibytes%1024 == 0 {
			return strconv.FormatInt(mebibytes/1024, 10) + "Gi"
		}
		return strconv.FormatInt(mebibytes, 10) + "Mi"
	default:
		return r.Format(amount)
	}
}
