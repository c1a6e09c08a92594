package worker

import (
	"context"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/storage"
)

// This file applies overrides to decisions and to published recommendations. An override is what a person has set for a time: a hold, which
// stops all changes of a service, or a pin, which gives it a chosen size.
//
// A service is one container of a workload, with all its replicas. A decision is the result of evaluating it, and is published as a
// recommendation, which agents apply to the pods.

// holdForOverrides applies the holds of people. A hold of a pod's main container also covers its sidecars, and a hold of a DaemonSet, such
// as "shop/logs", covers the services of its node pools, such as "shop/logs@batch".
func holdForOverrides(s subject, p *recommender.Policy, overrides *override.Set, d *recommender.Decision) {
	for _, service := range slices.Compact([]string{s.name, model.WholeService(s.name, s.labels)}) {
		main, _ := model.MainService(service, s.workload)
		if why, end := overrides.Hold(service, main, time.Now()); why.Code != "" {
			d.HoldUntil(why, end)
			// Add the reason even if no change was held back, as it also keeps agents from repairing earlier resizes.
			addReason(d, why)
		}
	}
	// The table of overrides cannot be read, so the service may have a hold or a pin that the server does not know.
	if overrides.IsIncomplete() {
		d.HoldScaleDown(p, recommender.Reason{
			Code: reason.OverridesUnknown, Message: "scale-down blocked: the server cannot read the holds and pins; see tidemark status",
		})
	}
}

// EnforceOverrides withdraws the published changes of services that a hold forbids, and the scale-downs that were decided before a
// pin began. It needs no ClickHouse.
func (w *Worker) EnforceOverrides(services []string) {
	overrides, policies, now := w.Overrides.Set(), w.Policies(), time.Now()
	w.State.Amend(services, func(r *tidemarkv1.Recommendation) bool {
		// A pin is new if it is in force, and began after the recommendation was computed.
		isNew := func(pin recommender.Pin) bool {
			return pin.Start.After(r.GetEvaluateTime().AsTime()) && !pin.Start.After(now) && (pin.End.IsZero() || pin.End.After(now))
		}
		return restrictAPI(r, func(s subject, d *recommender.Decision) {
			holdForOverrides(s, s.policy(policies), overrides, d)
			if slices.ContainsFunc(overrides.Pins(s.name, s.labels, now), isNew) {
				d.HoldScaleDown(s.policy(policies), recommender.Reason{Code: reason.Pinned, Message: "scale-down withdrawn, as a pin has begun"})
			}
		})
	})
}

// Inspect reads services, and calls a function with the policy and the history of each that exists.
func (w *Worker) Inspect(ctx context.Context, services []string, call func(service string, p *recommender.Policy, h *storage.History) error) error {
	for batch := range slices.Chunk(services, w.batchSize()) {
		histories, err := w.readForPolicies(ctx, batch)
		if err != nil {
			return err
		}
		for _, service := range batch {
			h := histories[service]
			if h == nil || !h.Exists() {
				continue
			}
			model.AddFacts(h) // Fill in the fields that follow from the labels and the workload.
			h.Pins = w.Overrides.Set().Pins(service, h.Labels, h.Now)
			if err := call(service, evaluation.PolicyFor(w.Policies(), service, h.Workload, h.Labels), h); err != nil {
				return err
			}
		}
	}
	return nil
}

// PreviewWith returns the recommendation that a service would get under other overrides. It ignores the hourly limit on scale-downs.
func (w *Worker) PreviewWith(service string, h *storage.History, overrides *override.Set) (*tidemarkv1.Recommendation, error) {
	p, d, err := w.decide(service, h, overrides)
	if err != nil {
		return nil, err
	}
	return toAPI(service, h, p, &d), nil
}
