package recommender_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// resized gives a service earlier sizes, each so long ago. The last one is its current size.
func resized(h *recommender.History, first size.Size, later map[time.Duration]size.Size) {
	h.Changes = []recommender.Change{{Time: noon.Add(-20 * day), Size: first}}
	for _, ago := range slices.Backward(slices.Sorted(maps.Keys(later))) {
		h.Changes = append(h.Changes, recommender.Change{Time: noon.Add(-ago), Size: later[ago]})
	}
	h.Current = h.Changes[len(h.Changes)-1].Size
}

// guaranteed makes the limits of all sizes equal to their requests.
func guaranteed(h *recommender.History) *recommender.History {
	for i, change := range h.Changes {
		h.Limits = size.Limits{Known: true, CPUMillis: change.Size.CPUMillis, MemoryBytes: change.Size.MemoryBytes}
		h.Changes[i].Limits = h.Limits
	}
	return h
}

func kills(h *recommender.History, had int64, count int) {
	for minutes := count; minutes > 0; minutes-- {
		h.Signals = append(h.Signals, recommender.Signal{Time: noon.Add(-time.Duration(minutes) * time.Minute), Kill: true, MemoryBytes: had})
	}
}

// A guard that changes no outcome has no case here, and has to go.
func TestEveryGuardIsNeeded(t *testing.T) {
	type (
		policy  = recommender.Policy
		history = *recommender.History
		sizes   = map[time.Duration]size.Size
	)
	const hour, minute = time.Hour, time.Minute
	usual := has(4, 8, 2) // it uses 1 core and 2 GiB
	cases := map[string]struct {
		policy              policy // with the rule usage, unless it has one
		happens             func(history)
		target, recommended size.Size // the second only if that is the point
		code                string
	}{
		"oomFloors":      {policy: policy{Rule: fixed(usual)}, happens: func(h history) { kills(h, 8*gib, 1) }, target: has(4, 10, 2)},
		"doubtfulPolicy": {policy: policy{Remarks: teamsTypo}, happens: func(history) {}, target: usual, code: "TEAM_SETTING_INVALID"},
		"nearLimitFloor": {policy: policy{Rule: fixed(usual)}, target: has(4, 10, 2), happens: func(h history) {
			guaranteed(h).NearLimit = []recommender.Signal{{Time: noon, MemoryBytes: 8 * gib}}
		}},
		"limitAbovePeak": {
			policy: policy{Rule: rules["burstable"]}, target: has(1, 9, 2), code: "LIMIT_ABOVE_PEAK", happens: func(h history) {
				*h = *steady(has(1, 8, 2), 850, 15*gib/2)
				h.Limits = size.Limits{Known: true, MemoryBytes: 9 * gib}
				h.Changes[0].Limits = h.Limits
			},
		},
		"reportUnlikelyLimit": {policy: policy{Rule: fixed(usual)}, target: has(4, 10, 2), code: "UNLIKELY_LIMIT", happens: func(h history) {
			kills(guaranteed(h), 64*gib, 1)
			h.TargetLimitsKnown = true
		}},
		"rolledBack": {policy: policy{Rule: fixed(usual)}, target: usual, code: "ROLLED_BACK", happens: func(h history) {
			kills(h, 8*gib, 1)
			rollBack(h, h.Signals[0].Time.Add(-time.Minute), 8*gib)
		}},
		"reportFewBusyPods": {policy: policy{Rule: fixed(has(4, 8, 14))}, target: has(4, 8, 14), code: "FEW_BUSY_PODS", happens: func(h history) {
			*h = *steady(has(4, 8, 14), 450, 2*gib)
			h.Pods.OnePerNode = true
			for i := range h.Usage {
				h.Usage[i].CPUTotalMillis = 2*450 + 12*20
			}
		}},
		"reportChangeNotApplied": {policy: policy{Rule: fixed(usual)}, target: usual, code: "CHANGE_NOT_APPLIED", happens: func(h history) {
			resized(h, has(4, 6, 2), sizes{5 * hour: usual})
			kills(h, 6*gib, 1)
		}},
		"reportOOMLoop": {policy: policy{Rule: fixed(usual)}, happens: func(h history) { kills(h, 8*gib, 3) }, target: has(4, 10, 2), code: "CRASH_LOOP"},
		"capMemory":     {happens: func(h history) { *h = *steady(usual, 3700, 15*gib/2); h.Limits.Known = true }, target: usual},
		"capToAutoscaler": {target: usual, recommended: usual, happens: func(h history) {
			*h = *steady(usual, 3900, 13*gib/2)
			h.Limits.Known, h.Autoscaler = true, onCPU(90, 1, 9)
		}},
		"memoryUsed": {policy: policy{Rule: fixed(has(4, 1, 2))}, target: has(4, 3, 2)},
		"reportOOMCap": {policy: policy{Rule: fixed(has(4, 64, 2))}, target: has(4, 64, 2), code: "OOM_CAP", happens: func(h history) {
			resized(h, usual, sizes{50 * minute: has(4, 10, 2), 40 * minute: has(4, 20, 2), 30 * minute: has(4, 40, 2), 20 * minute: has(4, 64, 2)})
			for i, change := range guaranteed(h).Changes {
				h.Signals = append(h.Signals, recommender.Signal{Time: noon.Add(time.Duration(10*i-51) * minute), Kill: true, MemoryBytes: change.Size.MemoryBytes})
			}
		}},
		"memoryFollows": {policy: policy{Rule: fixed(usual)}, target: has(4, 16, 2), happens: func(h history) {
			resized(h, has(4, 16, 2), sizes{4 * day: usual})
			for i := range 4 * 144 {
				h.Usage[i].MemoryBytes *= 2
			}
		}},
		"cpuAtLimit": {policy: policy{Rule: fixed(usual)}, happens: func(h history) { throttle(h, 1, 400) }, target: has(8, 8, 2)},
		"surgeFloors": {policy: policy{Rule: fixed(usual)}, target: has(8, 8, 2), happens: func(h history) {
			h.Incidents = []recommender.Incident{{Kind: recommender.IncidentThrottled, Time: noon, CPUMillis: 4000}}
		}},
		"beyondSurgeCap": {policy: policy{Rule: fixed(usual)}, target: has(40, 8, 2), happens: func(h history) {
			resized(h, usual, sizes{2 * hour: has(32, 8, 2)})
			throttle(guaranteed(h), 6, 400)
			h.Changes[1].LastingCPU = cpu(4000, 4000)
		}},
		"replicasUsed": {policy: policy{Rule: fixed(has(1, 8, 1))}, target: has(1, 8, 2)},
		"lastingCPUFloor": {policy: policy{Rule: fixed(has(2, 8, 2))}, target: usual, happens: func(h history) {
			resized(h, usual, sizes{2 * hour: has(8, 8, 2)})
			h.Changes[1].LastingCPU = cpu(4000, 0)
		}},
		"cpuUsed":      {policy: policy{Rule: fixed(has(0.5, 8, 2))}, target: has(1, 8, 2)},
		"cpuThrottled": {policy: policy{Rule: fixed(has(2, 8, 2))}, happens: func(h history) { throttle(h, 6, 120) }, target: usual},
		"raisedForThrottling": {policy: policy{Rule: fixed(has(2, 8, 2))}, target: usual, happens: func(h history) {
			resized(h, has(2, 8, 2), sizes{115 * minute: usual})
			h.Usage[len(h.Usage)-12].ThrottledSeconds = 300
		}},
		"cpuStarved": {policy: policy{Rule: fixed(usual)}, target: has(8, 8, 2), happens: func(h history) {
			h.Incidents, h.Pods.SlowCPUResize = []recommender.Incident{{Kind: recommender.IncidentStarved, Time: noon, CPUMillis: 4000}}, true
		}},
		"raisedByOwner": {policy: policy{Rule: fixed(has(2, 4, 2))}, target: usual, happens: func(h history) {
			resized(h, has(2, 4, 2), sizes{7 * day: usual})
			h.Changes[1].Origin = recommender.OriginOwner
		}},
		"holdWhileUnhealthy": {policy: policy{Rule: fixed(has(2, 8, 1))}, target: usual, happens: func(h history) {
			h.Incidents = []recommender.Incident{{Time: noon.Add(-5 * minute)}, {Time: noon}}
		}},
		"cpuPeakFloor": {policy: policy{Rule: fixed(has(1, 8, 2))}, target: has(1.5, 8, 2), happens: func(h history) {
			guaranteed(h).Usage[10].CPUPeakMillis, h.Usage[500].CPUPeakMillis = 3000, 3000
		}},
		"memoryProbation": {policy: policy{Rule: fixed(usual)}, target: has(4, 16, 2), code: "SCALE_DOWN_REVERTED", happens: func(h history) {
			resized(h, has(4, 16, 2), sizes{5 * hour: usual})
			kills(h, 8*gib, 1)
		}},
		"evictionFloor": {policy: policy{Rule: fixed(usual)}, target: has(4, 12, 2), happens: func(h history) {
			h.Incidents = []recommender.Incident{{Kind: recommender.IncidentEviction, Time: noon, MemoryBytes: 12 * gib}}
		}},
		"thrashingFloor": {policy: policy{Rule: fixed(usual)}, target: has(4, 12, 2), happens: func(h history) {
			guaranteed(h).Incidents = []recommender.Incident{{Kind: recommender.IncidentThrashing, Time: noon, MemoryBytes: 8 * gib}}
		}},
		"cpuProbation": {policy: policy{Rule: fixed(usual)}, target: has(16, 8, 2), happens: func(h history) {
			resized(h, has(16, 8, 2), sizes{5 * hour: usual})
			throttle(guaranteed(h), 1, 400)
		}},
		"fixedSetting": {policy: policy{Rule: fixed(has(4, 3, 2))}, target: has(4, 6, 2), happens: func(h history) {
			h.Settings = []recommender.Setting{{LastSeen: noon, Bytes: 5 * gib, FloorBytes: 6 * gib}}
		}},
		"followingSetting": {policy: policy{Rule: fixed(has(4, 3, 2))}, target: has(4, 4, 2), happens: func(h history) {
			h.Settings = []recommender.Setting{{LastSeen: noon, Bytes: 4 * gib, Mode: recommender.SettingFollows}}
		}},
		"unknownSetting": {policy: policy{Rule: fixed(has(4, 3, 2))}, target: usual, code: "SETTING_UNKNOWN", happens: func(h history) {
			h.Pods = recommender.Pods{Known: true, Engine: "Redis"}
		}},
		"directReads": {policy: policy{Rule: fixed(has(4, 3, 2))}, target: usual, code: "DIRECT_READS", happens: func(h history) {
			h.Incidents = []recommender.Incident{{Kind: recommender.IncidentDirectReads, Time: noon}}
		}},
		"reservedByInit": {policy: policy{Rule: fixed(has(4, 3, 2))}, target: has(4, 6, 2), happens: func(h history) {
			h.Pods.Reserved[size.Memory] = recommender.Reservation{InitContainer: "restore", Amount: 6 * gib}
		}},
		"placeholder":    {policy: policy{Rule: fixed(has(2, 3, 2))}, target: usual, happens: func(h history) { makePlaceholder(h) }},
		"sidecarLimits":  {policy: policy{Rule: fixed(has(2, 3, 2)), UnnamedSidecar: "envoy"}, target: usual, happens: func(h history) { guaranteed(h) }},
		"copiedTemplate": {policy: policy{Rule: fixed(has(2, 3, 2))}, target: usual, happens: func(h history) { h.Pods.CopiedTo = "web-primary" }},
		"settingTooSmall": {policy: policy{Rule: fixed(has(4, 3, 2))}, target: usual, code: "SETTING_TOO_SMALL", happens: func(h history) {
			h.Settings = []recommender.Setting{{LastSeen: noon, Bytes: gib, Mode: recommender.SettingFixed}}
			h.Signals = []recommender.Signal{{Time: noon, MemoryBytes: 8 * gib}}
		}},
		"holdAfterIncidents": {policy: policy{Rule: fixed(has(4, 3, 2))}, target: usual, code: "REPEATED_CRASHES", happens: func(h history) {
			h.Incidents = []recommender.Incident{{Time: noon.Add(-2 * day)}, {Time: noon.Add(-day)}}
		}},
		"pastThrashingFloor": {policy: policy{Rule: fixed(has(4, 3, 2))}, target: has(4, 6, 2), happens: func(h history) {
			resized(h, has(4, 5, 2), sizes{15 * day: usual})
			h.Incidents = []recommender.Incident{{Kind: recommender.IncidentThrashing, Time: noon.Add(-16 * day), MemoryBytes: 5 * gib}}
		}},
		"pageCache":    {policy: policy{Rule: fixed(has(4, 3, 2))}, target: has(4, 6, 2), happens: func(h history) { cache(h, 3*gib) }},
		"unknownCache": {policy: policy{Rule: fixed(has(4, 3, 2))}, target: usual, code: "MISSING_DATA", happens: func(h history) { h.Pods.Stateful = true }},
		"restartForbidden": {
			policy: policy{Rule: fixed(has(4, 3, 2)), Disruption: recommender.DisruptionNone}, target: usual, code: "NEEDS_RESTART",
			happens: func(h history) {
				h.Settings = []recommender.Setting{{LastSeen: noon, Mode: recommender.SettingFollows, ReadAtStart: true}}
			},
		},
		"reportCrashes": {policy: policy{Rule: fixed(usual)}, target: usual, code: "CRASHING", happens: func(h history) {
			h.Incidents = []recommender.Incident{{Time: noon.Add(-9 * minute)}, {Time: noon.Add(-5 * minute)}, {Time: noon}}
		}},
		"unsizedResources": {policy: policy{Rule: fixed(usual)}, target: usual, code: "INIT_CONTAINER_FAILS", happens: func(h history) { h.Pods.FailingInit = "restore" }},
		"autoscaledSize": {
			policy: policy{Rule: fixed(has(2, 4, 1))}, target: has(4, 4, 2), recommended: has(4, 4, 2),
			happens: func(h history) { h.Autoscaler = recommender.Autoscaler{Name: "web", ByCPU: true} },
		},
		"atAutoscalersMaximum": {
			policy: policy{Rule: fixed(usual)}, target: usual, code: "AT_MAX_REPLICAS",
			happens: func(h history) { h.Autoscaler = recommender.Autoscaler{Name: "web", MinReplicas: 1, MaxReplicas: 2} },
		},
		"missingData": {
			policy: policy{Rule: fixed(has(2, 4, 2))}, target: has(2, 8, 2), code: "MISSING_DATA",
			happens: func(h history) { h.MissingSeries[size.Memory] = "kube_pod_container_status_restarts_total" },
		},
		"pinned":      {policy: policy{Rule: fixed(usual)}, target: has(6, 8, 2), happens: func(h history) { h.Pins = []recommender.Pin{{Size: has(6, 0, 0)}} }},
		"capToPins":   {policy: policy{Rule: fixed(usual)}, target: has(2, 8, 2), happens: func(h history) { h.Pins = []recommender.Pin{{Size: has(2, 0, 0)}} }},
		"teamMinimum": {policy: policy{Rule: fixed(usual), Min: has(0, 16, 0), Central: &policy{}}, target: has(4, 16, 2), code: "TEAM_MINIMUM"},
		"minHours": {
			policy: policy{Rule: fixed(usual), MinHours: []recommender.Minimum{{Hours: daily(8, 18), Size: has(0, 0, 5)}}}, target: has(4, 8, 5),
			happens: func(history) {},
		},
		"newService": {policy: policy{Rule: fixed(has(2, 4, 2))}, happens: func(h history) { h.Usage = h.Since(noon.Add(-2 * day)) }, target: has(2, 8, 2)},
		"barelySeen": {policy: policy{Rule: fixed(has(2, 4, 2))}, happens: func(h history) { h.Pods.BriefRuns = true }, target: usual},
		"keepAsleep": {policy: policy{Rule: fixed(usual)}, target: has(4, 8, 0), recommended: has(4, 8, 0), happens: func(h history) {
			resized(h, usual, sizes{minute: has(4, 8, 0)})
			h.Asleep = true
		}},

		"unknownSize":     {policy: policy{Rule: fixed(usual)}, happens: func(h history) { resized(h, has(0, 8, 2), nil) }, target: has(0, 8, 2)},
		"neededMemory":    {policy: policy{Rule: fixed(usual), Max: has(0, 4, 0)}, target: usual},
		"unknownUsage":    {policy: policy{Max: has(2, 0, 0)}, happens: func(h history) { h.Usage = nil }, target: usual},
		"forbiddenByMode": {policy: policy{Rule: fixed(has(2, 8, 2)), Modes: recommender.Modes{CPU: recommender.ModeUpOnly}}, target: usual},
		"autoscaler": {
			policy: policy{Rule: fixed(has(6, 12, 5))}, target: has(4, 12, 2),
			happens: func(h history) { h.Autoscaler = recommender.Autoscaler{Name: "web", ByCPU: true, ByMemory: true} },
		},
		"implausibleUsage": {happens: func(h history) { *h = *steady(usual, 1_000_000, 15*gib/2) }, target: usual},
		"unlikelyKills":    {policy: policy{Rule: fixed(usual)}, happens: func(h history) { kills(h, 8*gib, 9) }, target: usual},
		"tooManyRaises": {policy: policy{Rule: fixed(has(8, 8, 2))}, target: usual, happens: func(h history) {
			resized(h, has(1, 8, 2), sizes{9 * hour: has(2, 8, 2), 6 * hour: has(3, 8, 2), 3 * hour: usual})
		}},
		"revertBackoff": {policy: policy{Rule: fixed(has(2, 8, 2))}, target: usual, happens: func(h history) {
			small := has(2, 8, 2)
			resized(h, usual, sizes{6 * minute: small, 5 * minute: usual, 4 * minute: small, 3 * minute: usual, 2 * minute: small, minute: usual})
		}},
		"coolDown": {
			policy: policy{Rule: fixed(has(2, 8, 2)), CoolDown: recommender.Directions[time.Duration]{Down: day}}, target: usual,
			happens: func(h history) { resized(h, has(5, 8, 2), sizes{5 * hour: usual}) },
		},
		"planAhead": {
			policy: policy{Rule: fixed(has(2, 8, 2)), MinHours: []recommender.Minimum{{Hours: daily(13, 18), Size: has(4, 0, 0)}}}, target: usual,
		},
		"outsideHours": {policy: policy{Rule: fixed(has(2, 8, 2)), LowerHours: []recommender.Hours{{Days: [7]bool{true}, To: hour, Zone: time.UTC}}}, target: usual},
	}
	require.ElementsMatch(t, recommender.Guards(), slices.Collect(maps.Keys(cases)))
	for guard, test := range cases {
		t.Run(guard, func(t *testing.T) {
			h, p := steady(usual, 1000, 2*gib), test.policy
			if test.happens != nil {
				test.happens(h)
			}
			p.Step.MemoryBytes = gib
			if p.Rule == nil {
				p.Rule = rules["usage"]
			}
			isRight := func(d recommender.Decision) bool {
				return d.Target == test.target && (test.recommended == size.Size{} || d.Recommended == test.recommended) &&
					(test.code == "" || slices.Contains(reasonCodes(d), test.code))
			}
			with, without := recommender.Decide(&p, h), recommender.DecideWithout(guard, &p, h)
			require.True(t, isRight(with), "%+v", with)
			require.False(t, isRight(without), "%+v", without)
		})
	}
}
