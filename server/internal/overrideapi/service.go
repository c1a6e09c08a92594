// Package overrideapi implements OverrideService, and puts overrides into force when they begin and end. An override is what a person has
// set for a time: a hold, which stops all changes of some services, or a pin, which gives a service a chosen size. An undo is a pin of the
// size from before Tidemark's last change.
//
// A service is one container of a workload. It is named tenant/name, where the tenant is usually a namespace. A caller's token may be
// limited to some tenants, which are its scope.Scope. A nil scope stands for all tenants.
//
// The calls Hold, Pin and Undo take the same steps. readTerms checks the period, and finds the services that the request's name or pattern
// selects. The call then builds its overrides and describes their effects. Finally, commit stores the overrides in ClickHouse and puts them
// into force.
package overrideapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/auth"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/summary"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const (
	// maxListed is how many overrides a response lists at most, and for how many services it describes the effect.
	maxListed = 50
	// maxPerService and maxPatterns limit the overrides that have not ended. The first counts those of one service, and the second those
	// with a pattern that were made for one set of tenants.
	maxPerService, maxPatterns = 50, 100
	// saveTimeout is how long a person waits for a ClickHouse that does not answer.
	saveTimeout = 10 * time.Second
	// maxAhead is how far in the future an override may begin or end.
	maxAhead = 5 * 365 * 24 * time.Hour

	// OutageHint ends the error of a call that fails because ClickHouse is away.
	OutageHint = "to stop all changes meanwhile, set the chart's value `hold` or write `hold: true` in the policy file, which needs no ClickHouse"
)

// Tables is what the service reads and writes. *clickhouse.DB implements it.
type Tables interface {
	override.Table
	PastTargets(ctx context.Context, services []string) (map[string][]recommender.PastTarget, error)
}

// Service implements OverrideService.
type Service struct {
	tidemarkv1.UnsafeOverrideServiceServer

	tables     Tables
	store      *override.Store
	worker     *worker.Worker
	components *ingest.Components // the agents that resize pods, and the sources that report usage

	mu         sync.Mutex    // guards the two fields below, and is held throughout Enforce
	enforced   *override.Set // the overrides that Enforce last put into force
	enforcedAt time.Time
}

// New returns the service, and makes the worker apply its overrides in every evaluation.
func New(tables Tables, w *worker.Worker, components *ingest.Components) *Service {
	s := &Service{tables: tables, store: override.NewStore(tables), worker: w, components: components}
	w.Overrides = s.store
	return s
}

// Hold stops every change of some services.
func (s *Service) Hold(ctx context.Context, request *tidemarkv1.HoldRequest) (*tidemarkv1.HoldResponse, error) {
	hold, services, err := s.readTerms(ctx, request.GetTerms(), model.KindHold)
	if err != nil {
		return nil, err
	}
	hold.ID = newID()
	// A hold for a pattern such as * also covers services that appear later, so it has to remember the tenants of its caller.
	if hold.Service == "" {
		hold.Tenants = scope.FromContext(ctx).Tenants()
	}
	result := &tidemarkv1.OverrideResult{TotalServices: int32(len(services))}
	addHoldEffects(result, services)
	result.Warnings = []string{"A hold also stops rescues after an OOM kill; a pin does not. An agent finishes the step that it is in."}
	err = s.commit(ctx, request.GetTerms().GetDryRun(), result, func(set *override.Set, chosen *callOverrides) error {
		return chosen.add(set, &hold, nil)
	})
	return &tidemarkv1.HoldResponse{Result: result}, err
}

func newID() string { return strings.ToLower(rand.Text()[:12]) }

// sign returns the record of who makes a decision, when and why. Its Token is the name of the caller's token, and not the secret.
func sign(ctx context.Context, author, reason string) model.Signature {
	caller, _ := auth.CallerService{}.GetCaller(ctx, nil) // It does not fail.
	return model.Signature{Time: time.Now().Truncate(time.Millisecond), Author: author, Token: caller.GetName(), Reason: reason}
}

// readTerms reads what the requests Hold, Pin and Undo have in common. It returns an override without an ID, and the services that the
// override is for, sorted by name. The override's field Service is empty if the request has a pattern.
func (s *Service) readTerms(ctx context.Context, terms *tidemarkv1.OverrideTerms, kind string) (model.Override, []*summary.Summary, error) {
	o := model.Override{Kind: kind, Created: sign(ctx, terms.GetAuthor(), terms.GetReason())}
	var err error
	if o.Start, o.End, err = readPeriod(terms, o.Created.Time); err != nil {
		return o, nil, err
	}
	tenants := scope.FromContext(ctx)
	if o.Pattern, err = s.expandTenant(tenants, terms.GetServices()); err != nil {
		return o, nil, err
	}
	isName, err := s.isName(tenants, o.Pattern)
	if err != nil {
		return o, nil, err
	}
	if isName {
		o.Service = o.Pattern
	}
	services := slices.DeleteFunc(s.worker.State.Summaries(), func(one *summary.Summary) bool {
		// A hold of a pod's main container also covers its sidecars. A pin does not.
		main, _ := one.Main()
		if kind != model.KindHold {
			main = one.Service
		}
		return !tenants.Contains(one.Service) || !o.Covers(one.Service, main)
	})
	slices.SortFunc(services, func(a, b *summary.Summary) int { return cmp.Compare(a.Service, b.Service) })
	switch {
	case len(services) > 0:
		return o, services, nil
	case isName:
		return o, nil, fmt.Errorf("%w: %q", state.ErrNotFound, o.Pattern)
	default:
		return o, nil, api.FieldError("services", fmt.Sprintf("%q matches no service: `tidemark list` shows all", o.Pattern))
	}
}

// expandTenant returns "shop/*" for the name of the tenant shop, and any other text as it is.
//
// A workload often has the name of its namespace. If there is a service such as "shop/shop", the text "shop" is refused, because a person
// who means that one workload must not pin all its neighbours.
func (s *Service) expandTenant(tenants *scope.Scope, text string) (string, error) {
	if tenants != nil {
		// A service may also be called just "shop". If the result depended on that, a caller that is limited to some tenants could find out
		// whether such a service exists.
		return text, nil
	}
	if strings.ContainsAny(text, "/"+nameglob.Wildcards) || s.worker.State.Has(text) {
		return text, nil
	}
	isTenant, namesake := false, ""
	for _, one := range s.worker.State.Summaries() {
		isTenant = isTenant || strings.HasPrefix(one.Service, text+"/")
		if strings.HasSuffix(one.Service, "/"+text) {
			namesake = one.Service
		}
	}
	switch {
	case !isTenant:
		return text, nil
	case namesake != "":
		return "", api.FieldError("services", fmt.Sprintf("%q names a tenant and a service: write %s/* or %s", text, text, namesake))
	default:
		return text + "/*", nil
	}
}

// isName reports whether a text is the name of a service, and not a pattern. It fails if the text reaches beyond the caller's tenants.
func (s *Service) isName(tenants *scope.Scope, text string) (bool, error) {
	if !strings.ContainsAny(text, nameglob.Wildcards) || s.isOnlyName(tenants, text) {
		return true, tenants.Check(text)
	}
	if err := nameglob.Check(text); err != nil {
		return false, api.FieldError("services", err.Error())
	}
	if hasOneTenant(text) {
		return false, tenants.Check(text)
	}
	return false, nil
}

// isOnlyName reports whether a text with wildcard characters is to be taken literally, because the name of a service may contain such
// characters. That is so if a service has exactly this name, and the text matches no service as a pattern.
//
// The pattern has to win otherwise. If it did not, a service that is literally called "shop/*" would keep a hold of "shop/*" from applying
// to the whole tenant.
func (s *Service) isOnlyName(tenants *scope.Scope, text string) bool {
	if !tenants.Contains(text) || !s.worker.State.Has(text) {
		return false
	}
	return !slices.ContainsFunc(s.worker.State.Summaries(), func(one *summary.Summary) bool {
		return tenants.Contains(one.Service) && nameglob.Match(text, one.Service)
	})
}

// hasOneTenant reports whether a pattern spells out its tenant, as "shop/*" does and "*/web" does not.
func hasOneTenant(pattern string) bool {
	tenant := model.Tenant(pattern)
	return tenant != "" && !strings.ContainsAny(tenant, nameglob.Wildcards)
}

// readPeriod returns when an override begins, and when it ends or the zero time.
func readPeriod(terms *tidemarkv1.OverrideTerms, now time.Time) (start, end time.Time, err error) {
	const clockSkew = time.Minute // between the caller and this server
	start = now
	if asked := terms.GetStartTime(); asked != nil {
		switch at := asked.AsTime().Truncate(time.Millisecond); {
		case at.Before(now.Add(-clockSkew)):
			return start, end, api.FieldError("start_time", describeTime(at)+" is in the past: leave it out to begin now")
		case at.After(now.Add(maxAhead)):
			return start, end, api.FieldError("start_time", describeTime(at)+" is more than five years away")
		case at.After(now):
			start = at
		}
	}
	field := "end_time"
	switch {
	case terms.GetEndTime() != nil:
		end = terms.GetEndTime().AsTime().Truncate(time.Millisecond)
	case terms.GetDuration() != nil:
		field, end = "duration", start.Add(terms.GetDuration().AsDuration()).Truncate(time.Millisecond)
	default:
		return start, end, nil
	}
	switch {
	case field == "duration" && !end.After(start):
		err = api.FieldError(field, "must be above 0")
	case !end.After(now):
		err = api.FieldError(field, describeTime(end)+" is in the past: write a later time, or a duration")
	case !end.After(start):
		err = api.FieldError(field, describeTime(end)+" is not after the start, "+describeTime(start))
	case end.After(now.Add(maxAhead)):
		err = api.FieldError(field, "it would end in more than five years: leave the end out, and it lasts until it is released")
	}
	return start, end, err
}

func describeTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// checkOverrideLimit fails if a new override would exceed maxPerService or maxPatterns. Each evaluation of a service has to check
// all its overrides and all patterns, so their number is limited.
func checkOverrideLimit(set *override.Set, o *model.Override) error {
	others, most, subject := set.Of(o.Service, o.Service), maxPerService, o.Service
	if o.Service == "" {
		others, most, subject = set.All(), maxPatterns, "patterns"
	}
	count := 0
	for _, other := range others {
		hasSameSubject := other.Service == o.Service && slices.Equal(other.Tenants, o.Tenants)
		if hasSameSubject && !other.HasEnded(o.Created.Time) {
			count++
		}
	}
	if count < most {
		return nil
	}
	return api.Error(codes.ResourceExhausted, tidemarkv1.ErrorReason_ERROR_REASON_LIMIT_EXCEEDED,
		fmt.Sprintf("there are already %d holds and pins for %s: release some", count, subject))
}

// commit stores the overrides of one API call, puts them into force and lists them in the result. A dry run only lists them.
//
// choose gets the existing overrides, and fills in a callOverrides: stored has the rows to write, and listed has the overrides to show in
// the response. The two differ if a request repeats an existing override, which is then listed but not stored again. Except in a dry run,
// choose runs under the store's lock, so no other call on this server changes the overrides meanwhile.
func (s *Service) commit(ctx context.Context, isDryRun bool, result *tidemarkv1.OverrideResult, choose func(*override.Set, *callOverrides) error) error {
	var chosen callOverrides
	remember := func(set *override.Set) ([]*model.Override, error) {
		err := choose(set, &chosen)
		return chosen.stored, err
	}
	err := s.withClickHouse(ctx, func() error {
		if isDryRun {
			_, err := remember(s.store.Set())
			return err
		}
		// A caller who hangs up must not leave a row that is stored, but not in force.
		saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
		defer cancel()
		return s.store.Save(saving, remember)
	})
	if err != nil {
		return err
	}
	if len(chosen.stored) == 0 {
		result.Warnings = slices.Insert(result.GetWarnings(), 0, "This has been decided already, so nothing more changes.")
	}
	result.TotalOverrides = int32(len(chosen.listed))
	for _, o := range chosen.listed[:min(len(chosen.listed), maxListed)] {
		result.Overrides = append(result.Overrides, toAPI(scope.FromContext(ctx), o))
	}
	if !isDryRun {
		s.Enforce()
		s.awaitEvaluations(ctx, result.GetEffects())
	}
	return nil
}

// withClickHouse runs call, unless ClickHouse is known to be down. For an outage or a timeout, it returns an API error that says how to
// stop changes without ClickHouse.
func (s *Service) withClickHouse(ctx context.Context, call func() error) error {
	err := s.worker.Outage()
	if !errors.Is(err, clickhouse.ErrUnavailable) {
		err = call()
	}
	if !clickhouse.IsOutage(err) && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	cause := err.Error()
	// ClickHouse's message may quote the services of any tenant, so hide it from a caller that is limited to some.
	if scope.FromContext(ctx) != nil {
		cause = "ClickHouse cannot be used"
	}
	message := fmt.Sprintf("the decision could not be stored (%.500s): %s", cause, OutageHint)
	if errors.Is(err, override.ErrOutcomeUnknown) {
		message = fmt.Sprintf("it is unknown whether the decision was stored (%.500s), so it may come into force: check `tidemark overrides` when ClickHouse answers again; %s",
			cause, OutageHint)
	}
	return api.Error(codes.Unavailable, tidemarkv1.ErrorReason_ERROR_REASON_DATABASE_UNAVAILABLE, message)
}
