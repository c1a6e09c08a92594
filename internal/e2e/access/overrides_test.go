package access

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// The tenants shopping and bank have decisions of their own. Whatever the tenants shop and eu ask for, those neither change nor show.
func TestNoPatternReachesBeyondItsToken(t *testing.T) {
	l := start(t, "shop operator tenants=shop", "two operator tenants=shop,eu", "bank operator tenants=bank", "wide operator tenants=bank,shopping")
	others := []string{"bank/db", "bank/web", "shopping/db", "shop", "a/shop/db"}
	l.add(append([]string{"shop/db", "shop/*", "eu/prod/db"}, others...)...)
	terms := func(services string) *tidemarkv1.OverrideTerms { return &tidemarkv1.OverrideTerms{Services: services} }
	must(l.as("bank").Pin(t.Context(), &tidemarkv1.PinRequest{Terms: terms("bank/web")}))
	must(l.as("wide").Hold(t.Context(), &tidemarkv1.HoldRequest{Terms: terms("*/web")}))
	must(l.admin.Hold(t.Context(), &tidemarkv1.HoldRequest{Terms: terms("shopping/*")}))
	outside := func() (all []string) {
		for _, service := range others {
			listed := must(l.admin.ListOverrides(t.Context(), &tidemarkv1.ListOverridesRequest{Services: service}))
			latest := must(l.admin.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})) // A call waits for it.
			all = append(all, fmt.Sprint(latest.GetRecommendation().GetReasons(), listed))
		}
		return all
	}
	before, clients := outside(), []string{"shop", "two"}
	parts := rapid.SampledFrom([]string{"*", "*", "shop", "shop*", "s?op*", "[a-z]*", "bank", "db", "web", "eu", "shopping", `\*`, "..", ""})
	rapid.Check(t, func(rt *rapid.T) {
		client := l.as(rapid.SampledFrom(clients).Draw(rt, "caller"))
		defer client.Close()
		pattern := strings.Join(rapid.SliceOfN(parts, 1, 3).Draw(rt, "pattern"), "/")
		var answers []string
		note := func(response any, err error) { answers = append(answers, fmt.Sprint(response, err)) }
		switch rapid.IntRange(0, 2).Draw(rt, "call") {
		case 0:
			note(client.Hold(t.Context(), &tidemarkv1.HoldRequest{Terms: terms(pattern)}))
		case 1:
			note(client.Pin(t.Context(), &tidemarkv1.PinRequest{Terms: terms(pattern), Size: &tidemarkv1.Size{MemoryBytes: 2 << 30}}))
		default:
			note(client.Undo(t.Context(), &tidemarkv1.UndoRequest{Terms: terms(pattern), Force: true}))
		}
		note(client.ListOverrides(t.Context(), &tidemarkv1.ListOverridesRequest{Services: pattern}))
		require.Equal(rt, before, outside())
		note(client.Release(t.Context(), &tidemarkv1.ReleaseRequest{Services: pattern, All: true}))
		require.NotRegexp(rt, "bank|shopping|wide", strings.ReplaceAll(strings.Join(answers, " "), strconv.Quote(pattern), ""))
	})
	for _, service := range others {
		l.evaluate(service)
	}
	require.Equal(t, before, outside())
}

func TestTenantSeesAHoldOfTheFleetButCannotEndIt(t *testing.T) {
	l := start(t, "shop operator tenants=shop", "both operator tenants=shop,bank")
	l.add("shop/db", "bank/db")
	shop, all := l.as("shop"), &tidemarkv1.OverrideTerms{Services: "*", Author: "ann"}
	for _, caller := range []string{"admin", "both"} {
		must(l.as(caller).Hold(t.Context(), &tidemarkv1.HoldRequest{Terms: all}))
		listed := must(shop.ListOverrides(t.Context(), &tidemarkv1.ListOverridesRequest{}))
		require.Len(t, listed.GetOverrides(), 1)
		require.NotContains(t, listed.String(), "bank")
		_, err := shop.Release(t.Context(), &tidemarkv1.ReleaseRequest{Services: "*", All: true})
		requireError(t, err, codes.FailedPrecondition, "only a token for all its tenants")
		require.Contains(t, l.evaluate("shop/db").String(), "by ann as "+caller)
		must(l.as(caller).Release(t.Context(), &tidemarkv1.ReleaseRequest{Services: "*"}))
	}

	must(shop.Hold(t.Context(), &tidemarkv1.HoldRequest{Terms: all}))
	l.add("shop/new", "bank/new")
	require.True(t, model.HasReason(l.evaluate("shop/new"), reason.Hold))
	require.False(t, model.HasReason(l.evaluate("bank/new"), reason.Hold))
}

func TestSeriesNameOnlyTheCallersServicesAndAreBounded(t *testing.T) {
	l := start(t, "shop viewer tenants=shop")
	var allocations []*tidemarkv1.Allocation
	for i := range 1100 {
		a := allocation(fmt.Sprint("bank/db-", i))
		a.Labels = map[string]string{holdUntil: "soon"}
		allocations = append(allocations, a)
	}
	const odd = "shop/a\"b\\"
	allocations[0].Service = odd
	for batch := range slices.Chunk(allocations, 1000) {
		require.Empty(t, l.write(l.admin, batch...))
	}
	require.Eventually(t, func() bool {
		return must(l.admin.ListAlerts(t.Context(), &tidemarkv1.ListAlertsRequest{})).GetOmitted() == 100
	}, timeout, time.Second)

	const series = `tidemark_service_attention{cause="misconfigured",reason="HOLD_INVALID",service="shop/a\"b\\",tenant="shop"} 1`
	all := l.web("admin").expect(200, "GET /v1/metrics/alerts", "")
	require.Equal(t, 1000, strings.Count(all, "tidemark_service_attention{"))
	require.Contains(t, all, series, "another tenant has crowded it out")
	require.Equal(t, 1100, strings.Count(l.web("admin").expect(200, "GET /v1/metrics/sizes", ""), `size="current"`)/3)
	for route, want := range map[string]string{
		"GET /v1/metrics/alerts": series, "GET /v1/metrics/sizes?filter.services=*": `tidemark_service_cpu_cores{service="shop/a\"b\\",size="target",tenant="shop"} 1`,
	} {
		l.web("").expect(401, route, "")
		own := l.web("shop").expect(200, route, "")
		require.True(t, slices.Contains(strings.Split(own, "\n"), want), own)
		require.NotContains(t, own, "bank")
	}
	require.NotRegexp(t, "bank|shop", l.web("").expect(200, "GET /metrics", ""))
}
