package kubernetes

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// An engine is the program in a container, such as PostgreSQL or a JVM. Its setting is how much memory it is configured to use, such as
// shared_buffers or -Xmx. The server needs the setting so that it recommends no less memory than that. This file chooses one setting for
// each service (one container of a workload, with all its replicas), and sends it.
//
// A setting takes three steps:
//  1. replica.setting finds the value with which the engine in one pod is running.
//  2. noteSettingLocked chooses among the pods, and queues the result in s.unsentSettings.
//  3. sendSettings writes the queue. trySettings writes a service's setting earlier, just before a size or a signal of that service.
//
// In a setting, Bytes is the configured amount, and LimitBytes is the container's memory limit. FloorBytes is Bytes plus the engine's
// overhead. BesideBytes is the private memory that was measured in addition, if the setting is for shared memory.

// noteSettingLocked queues the setting of a service's engine, if the server has to be told. Where the replicas differ, an unknown setting
// wins, and otherwise the one that needs the most memory. Nothing is queued if there is no replica, or while the watch of a ConfigMap or
// custom resource that may hold the setting is behind.
func (s *source) noteSettingLocked(known *service, replicas []*replica) {
	a := known.allocation
	_, isSidecar := model.MainService(a.GetService(), a.GetWorkload())
	// rank orders the settings of the replicas. An unknown setting ranks highest. It has 0 Bytes, and a mode other than fixed.
	rank := func(s recommender.Setting) int64 {
		if s.Bytes == 0 && s.Mode != recommender.SettingFixed {
			return math.MaxInt64
		}
		return s.FloorBytes
	}
	var highest *model.Setting
	var privateBytes int64
	for _, r := range replicas {
		i := r.indexOf(a.GetWorkload().GetContainer())
		if i < 0 {
			continue
		}
		_, state := s.engineSourceLocked(r, i)
		if state == behind {
			return
		}
		spec := s.engineLocked(r, i)
		if spec == nil {
			continue
		}
		if spec.IsShared() { // The setting is for shared memory, so the container needs its private memory in addition.
			privateBytes = max(privateBytes, r.states[i].meter.last.private())
		}
		setting := r.setting(i, spec)
		if state == denied { // The source may not read a place that could hold the setting.
			setting = spec.Unknown(setting.LimitBytes)
		}
		// A sidecar whose setting exceeds its own limit probably just mounts the configuration files of the main container.
		if isSidecar && spec.FromConfigMap && setting.Bytes > setting.LimitBytes {
			setting = spec.Unknown(setting.LimitBytes)
		}
		if highest == nil || rank(setting) > rank(highest.Setting) {
			highest = &model.Setting{Service: a.GetService(), Setting: setting}
		}
	}
	if highest == nil {
		known.setting = nil
		return
	}
	if known.setting == nil {
		known.setting = &model.Setting{}
	}
	highest.BesideBytes = privateBytes
	s.queueSettingLocked(known, *highest)
}

// notePrivateMemoryLocked records the private memory that a container was just measured to have, if its engine's setting is for shared
// memory. The container needs the sum of the two.
func (s *source) notePrivateMemoryLocked(r *replica, container int, m *measurement) {
	if spec := s.engineLocked(r, container); spec == nil || !spec.IsShared() {
		return
	}
	if known := s.serviceOfLocked(r, container); known != nil && known.setting != nil {
		setting := *known.setting
		setting.BesideBytes = m.private()
		s.queueSettingLocked(known, setting)
	}
}

// configured is the highest setting that ConfigMaps have given to one run of a container.
type configured struct {
	run     string // the container ID
	setting recommender.Setting
}

// setting returns the setting of a container's engine. spec has what the configuration says now, but a running engine keeps the value that
// its ConfigMap had when it started.
//
// Suppose that a container starts with 4Gi in its ConfigMap, and somebody changes that to 2Gi. If the source has seen the 4Gi, it has kept
// them in state.configured, and returns 4Gi until the container restarts. If it has not seen them, the setting is unknown. A change to a
// higher value than the one that was seen counts at once.
func (r *replica) setting(container int, spec *engines.Spec) recommender.Setting {
	run, state := r.containers[container].running, &r.states[container]
	limit := kube.WithoutNudges(state.resources.MemoryLimit)
	setting, before := spec.Setting(limit), state.configured
	switch {
	case run.id == "": // The container is down, and will start with the present setting.
	// An earlier value is known for this run, and the higher of the two counts. There are two exceptions, in which the present value counts
	// although it is lower: the earlier value merely followed the memory limit (SettingFollows), or the present one is unknown.
	case before != nil && before.run == run.id:
		if setting.Bytes > before.setting.Bytes {
			before.setting = setting
		} else if before.setting.Mode != recommender.SettingFollows && (setting.Bytes > 0 || setting.Mode == recommender.SettingFixed) {
			setting = before.setting
			setting.LimitBytes = limit
		}
	case spec.Changed.After(run.started) && spec.Changed.After(r.created): // The ConfigMap was changed after the start.
		return spec.Unknown(limit)
	case spec.FromConfigMap:
		state.configured = &configured{run.id, setting}
	}
	return setting
}

// queueSettingLocked records a service's setting, and queues it if it has changed or would soon expire on the server.
func (s *source) queueSettingLocked(known *service, setting model.Setting) {
	if known.setting.Update(setting, time.Now()) {
		s.unsentSettings[setting.Service] = *known.setting
	}
}

// settingsWait is how long sizes and signals wait for the settings of their services.
const settingsWait = time.Second

// trySettings writes the unsent settings of services that are about to be evaluated, as the evaluation should know them. A raise after an
// OOM kill must not depend on that write. So a failure is left to sendSettings, which reports it and tries again.
func (s *source) trySettings(ctx context.Context, services []string) {
	var settings []model.Setting
	s.mu.Lock()
	for _, service := range services {
		if setting, ok := s.unsentSettings[service]; ok {
			settings = append(settings, setting)
		}
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, settingsWait)
	defer cancel()
	_ = s.writeSettings(ctx, settings)
}

func (s *source) sendSettings(ctx context.Context) error {
	s.mu.Lock()
	settings := slices.Collect(maps.Values(s.unsentSettings))
	s.mu.Unlock()
	return s.writeSettings(ctx, settings)
}

func (s *source) writeSettings(ctx context.Context, settings []model.Setting) error {
	rejections, err := s.client.WriteSettings(ctx, settings)
	if err != nil || len(settings) == 0 {
		return err
	}
	s.Monitor.SetWarning("settings", rejections.Warning("settings"))
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sent := range settings {
		if s.unsentSettings[sent.Service] == sent { // A newer setting stays in the queue.
			delete(s.unsentSettings, sent.Service)
		}
	}
	return nil
}
