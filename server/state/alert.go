package state

import (
	"cmp"
	"slices"

	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// ReasonNameCollision is the code of the reason that holds a service to which several workloads map.
const ReasonNameCollision = reason.NameCollision

// alertCodes are the reasons that need a person. Of several, the first one is the cause of the others.
var alertCodes = []string{
	reason.NameCollision, reason.OOMCap, reason.ChangeNotApplied, reason.CrashLoop,
	reason.HoldInvalid, reason.PolicyUncertain, reason.LabelsDropped,
}

// Alert is a reason of a service's latest recommendation that needs a person.
type Alert struct {
	Service, Code, Message string
}

// Alerts returns at most one alert for each service, ordered by service.
func (s *State) Alerts() []Alert {
	s.mu.Lock()
	defer s.mu.Unlock()
	var alerts []Alert
	for _, r := range s.records {
		if r.alert != nil && !r.deleted {
			alerts = append(alerts, *r.alert)
		}
	}
	slices.SortFunc(alerts, func(a, b Alert) int { return cmp.Compare(a.Service, b.Service) })
	return alerts
}

func alertOf(r *tidemarkv1.Recommendation) *Alert {
	for _, code := range alertCodes {
		for _, why := range r.GetReasons() {
			if why.GetCode() == code {
				return &Alert{r.GetService(), code, why.GetMessage()}
			}
		}
	}
	return nil
}
