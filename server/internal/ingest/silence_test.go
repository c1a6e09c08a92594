package ingest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestSilentSourceIsAProblemAndLosesItsServices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from := func(source string) model.Service {
			return model.Service{Name: "prod/db", Size: size.Size{Replicas: 1}, Source: source, Workload: &tidemarkv1.Workload{Uid: source}}
		}
		components := &Components{}
		claims := newClaims(components)
		components.update(
			&tidemarkv1.Component{Name: "source eu", ReportTime: timestamppb.Now()},
			&tidemarkv1.Component{Name: "source cron", ReportTime: timestamppb.Now(), Stopped: true},
			&tidemarkv1.Component{Name: "agent exec", ReportTime: timestamppb.Now()},
		)
		stored := claims.resolve(from("source eu"), from("source us"))
		require.NotEmpty(t, stored.Conflict)

		time.Sleep(4 * time.Minute)
		claims.expire()

		problems, warnings := components.Status()
		require.Len(t, problems, 1)
		require.Contains(t, problems[0], "source eu has not reported")
		require.Len(t, warnings, 1)
		for _, survivor := range []string{"source eu", "source us"} {
			row := claims.resolve(stored, from(survivor))
			require.True(t, row.Equal(from(survivor)), survivor)
		}
	})
}

func TestComponentsOfOneTenantLeaveRoomForOthers(t *testing.T) {
	var reports []*tidemarkv1.Component
	for i := range maxComponents {
		reports = append(reports, &tidemarkv1.Component{Name: fmt.Sprintf("agent %d (tenants shop)", i), ReportTime: timestamppb.Now()})
	}
	components := &Components{}
	components.update(reports...)
	require.ErrorContains(t, components.checkComponentLimit("agent new (tenants shop)"), "limit of 2000")
	require.NoError(t, components.checkComponentLimit("agent 0 (tenants shop)"))
	require.NoError(t, components.checkComponentLimit("agent new"))
}

func TestKindDecidesWhetherSilenceIsAProblem(t *testing.T) {
	silent := timestamppb.New(time.Now().Add(-10 * time.Minute))
	components := &Components{}
	components.update(
		&tidemarkv1.Component{Name: "billing feed", Kind: tidemarkv1.ComponentKind_COMPONENT_KIND_SOURCE, ReportTime: silent},
		&tidemarkv1.Component{Name: "source control bot", Kind: tidemarkv1.ComponentKind_COMPONENT_KIND_AGENT, ReportTime: silent},
	)
	problems, warnings := components.Status()
	require.Regexp(t, `^\[billing feed has not reported[^]]*]$`, fmt.Sprint(problems))
	require.Regexp(t, `^\[source control bot has not reported[^]]*]$`, fmt.Sprint(warnings))
}

func TestReportFromAClockThatWasAheadIsNoSignOfLife(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		components := &Components{}
		components.update(
			&tidemarkv1.Component{Name: "source eu", ReportTime: timestamppb.New(time.Now().Add(30 * time.Minute))},
			&tidemarkv1.Component{Name: "source us", ReportTime: timestamppb.New(time.Now().Add(48 * time.Hour))},
		)
		require.False(t, components.mayBeAlive("source eu"))
		require.Len(t, components.List(), 1)
		components.update(&tidemarkv1.Component{Name: "source eu", ReportTime: timestamppb.Now()})
		require.True(t, components.mayBeAlive("source eu"))
	})
}
