package simulation

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

const (
	rescueSentence = "Raised memory from 1Gi to 1280Mi, because it was OOM-killed at 1Gi."
	wouldRescue    = "Would raise memory from 1Gi to 1280Mi because it was OOM-killed at 1Gi, but "
	nodeIsFull     = "it gets …: the node node-0 has 4Gi of allocatable memory, which is not enough for all of its pods."
	boundsPolicy   = "defaults: {teams: {may_set: [mode, min, max]}}"
)

// sentenceScenarios are about what a team reads in its Sizing and in its Events.
var sentenceScenarios = map[string]scenario{
	"sentence-of-a-rescue": {defaultPolicy, func(w *world) error {
		web := w.installWeb()
		w.rescue(web)
		return errors.Join(w.expectSummary(web, "Sized: "+rescueSentence), w.expectEvent(rescueSentence))
	}},
	"sentence-of-a-minimum-and-its-end": {boundsPolicy, func(w *world) error {
		const raised = "Raised memory from 1Gi to 2Gi, because its team asks for at least 2Gi."
		const lowered = "Lowered memory from 2Gi to 1Gi, because its team no longer asks for 2Gi."
		web := w.installWeb()
		w.annotate(web, "tidemark.dev/min-memory", "2Gi")
		if err := errors.Join(w.expectSummary(web, "Sized: "+raised), w.expectEvent(raised)); err != nil {
			return err
		}
		w.annotate(web, "tidemark.dev/min-memory", "")
		return errors.Join(w.expectSummary(web, "Sized: "+lowered), w.expectEvent(lowered))
	}},
	"sentence-of-a-persons-raise-after-a-rescue": {defaultPolicy, func(w *world) error {
		web := w.installWeb()
		w.rescue(web)
		w.edit(web, func(web sim.Object) { sim.SetResources(web, sim.Guaranteed(500, 3*gi).Resources()) })
		return w.expectSummary(web, "Sized: Keeps 3Gi of memory, because somebody chose that size.")
	}},
	"sentence-of-a-second-kill-at-the-maximum": {boundsPolicy, func(w *world) error {
		return w.expectBlockedRescue("tidemark.dev/max-memory", "1088Mi",
			"Limited: Needs more memory because it was OOM-killed at 1088Mi, but its team allows at most 1088Mi.")
	}},
	"sentence-of-a-kill-beside-a-namesake": {defaultPolicy, func(w *world) error {
		web, namesake := w.installWeb(), database(1, half)
		namesake.Name = web.Name
		w.create(namesake)
		w.run(time.Minute)
		w.starve(web, hungry)
		return w.expectSummary(web, "Blocked: Needs more memory because it was OOM-killed at 1Gi, but another workload has the same name: ….")
	}},
	"sentence-of-a-kill-with-a-mistyped-mode": {"defaults: {mode: observe-only, teams: {may_set: [mode]}}", func(w *world) error {
		return w.expectBlockedRescue(modeAnnotation, "enforc",
			"Observing: "+wouldRescue+"the policy's mode is observe-only, and a setting is wrong: see the Event InvalidSetting.")
	}},
	"sentence-of-a-surge": {defaultPolicy, func(w *world) error {
		web := w.installWeb()
		w.setDemand(web, content, 700)
		return w.expectEvent("Raised CPU from 500m to 1 core, because it was throttled at 500m.")
	}},
	"sentence-under-off": {boundsPolicy, func(w *world) error {
		return w.expectBlockedRescue(modeAnnotation, "off", "Off: "+wouldRescue+"its team has set the mode to off.")
	}},
	"sentence-after-an-opt-out": {boundsPolicy, func(w *world) error {
		return w.expectBlockedRescue(kube.OptOutAnnotation, "true",
			"Off: "+wouldRescue+"its team has opted out with the workload's annotation tidemark.dev/opt-out.")
	}},
	"sentence-at-the-maximum": {boundsPolicy, func(w *world) error {
		return w.expectBlockedRescue("tidemark.dev/max-memory", "1Gi", "Limited: Needs more memory because it was OOM-killed at 1Gi, but its team allows at most 1Gi.")
	}},
	"sentence-above-the-maximum": {boundsPolicy, func(w *world) error {
		return w.expectBlockedRescue("tidemark.dev/max-memory", "512Mi", "Limited: Needs more memory because it was OOM-killed at 1Gi, but its team allows at most 512Mi.")
	}},
	"sentence-on-a-full-node": {inPlaceOnly, func(w *world) error {
		db := database(1, half)
		w.installOnFullNode(db)
		w.starve(db, hungry)
		return w.expectSummary(db, "Blocked: "+wouldRescue+nodeIsFull)
	}},
	"sentence-after-a-fallback": {defaultPolicy, func(w *world) error {
		return w.expectSummaryAfterAMove(func(sim.Object) {}, "Blocked: "+wouldRescue+nodeIsFull)
	}},
	"sentence-of-a-hold-during-a-move": {defaultPolicy, func(w *world) error {
		return w.expectSummaryAfterAMove(w.hold, "Held: "+wouldRescue+"all changes are put on hold until ….")
	}},
	"sentence-of-off-during-a-move": {boundsPolicy, func(w *world) error {
		return w.expectSummaryAfterAMove(func(db sim.Object) { w.annotate(db, modeAnnotation, "off") }, "Off: "+wouldRescue+"its team has set the mode to off.")
	}},
}

// expectSummary waits for a state and a sentence, in which … stands for a few words.
func (w *world) expectSummary(workload sim.Object, want string) error {
	pattern := regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(want), "…", ".{1,100}") + "$")
	var got string
	matches := w.runUntil(3*time.Minute, func() bool {
		summary := w.recommendation(workload).GetSummary()
		got = summary.GetState() + ": " + summary.GetSentence()
		return pattern.MatchString(got)
	})
	if !matches {
		return fmt.Errorf("expected %q, but it reads %q, with the report %v", want, got, w.recommendation(workload).GetScalingReport())
	}
	return nil
}

func (w *world) expectEvent(text string) error {
	return w.expectWithin(3*time.Minute, "an Event says: "+text, func() bool {
		return slices.ContainsFunc(sim.List[*corev1.Event](w.Cluster, shop), func(event *corev1.Event) bool {
			return event.Source.Component == "tidemark" && strings.Contains(event.Message, text)
		})
	})
}

func (w *world) expectBlockedRescue(annotation, value, want string) error {
	web := w.installWeb()
	w.annotate(web, annotation, value)
	w.run(30 * time.Second)
	w.starve(web, hungry)
	if err := w.expectSummary(web, want); err != nil {
		return err
	}
	return expect(w.recommendation(web).GetSummary().GetRescueBlocked(), "the rescue counts as blocked")
}

// expectSummaryAfterAMove has something happen while an evicted replica finds no larger room, and reads the summary once it is back.
func (w *world) expectSummaryAfterAMove(meanwhile func(sim.Object), want string) error {
	var db sim.Object
	err := w.expectMovedPodToComeBack(func(moved sim.Object) {
		db = moved
		meanwhile(db)
	})
	w.run(time.Minute)
	return errors.Join(err, w.expectSummary(db, want))
}
