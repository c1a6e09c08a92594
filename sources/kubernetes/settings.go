package kubernetes

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// noteSettingLocked queues the setting of a service's engine if the server has to be told. Of several replicas, the one that claims
// the most counts. Without any, the setting stays as it was.
func (s *source) noteSettingLocked(known *service, ref kube.Ref) {
	var highest *model.Setting
	for _, r := range s.cluster.liveReplicas(ref) {
		for i, c := range r.containers {
			if c.Name != known.allocation.GetWorkload().GetContainer() || c.engine == nil {
				continue
			}
			setting := c.engine.Setting(kube.WithoutNudges(r.states[i].resources.MemoryLimit))
			if highest == nil || setting.FloorBytes > highest.FloorBytes {
				highest = &model.Setting{Service: known.allocation.GetService(), Setting: setting}
			}
		}
	}
	if highest == nil {
		known.setting = nil
		return
	}
	if known.setting == nil {
		known.setting = &model.Setting{}
	}
	s.queueSettingLocked(known, *highest)
}

func (s *source) queueSettingLocked(known *service, setting model.Setting) {
	if known.setting.Update(setting, time.Now()) {
		s.unsentSettings[setting.Service] = *known.setting
	}
}

// settingsWait is how long sizes and signals wait for the settings of their services.
const settingsWait = time.Second

// trySettings writes the unsent settings of services that are about to be evaluated, as the evaluation should know them. A rescue
// must not depend on that, so a failure is left to sendSettings, which reports it and tries again.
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
		if s.unsentSettings[sent.Service] == sent {
			delete(s.unsentSettings, sent.Service)
		}
	}
	return nil
}
