package recommender

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file handles a service whose memory setting no source can read. The setting is the configured size of the heap or cache of the
// program in the container (the engine), such as -Xmx of a JVM.
//
// An engine touches that memory only as it fills it, so today's usage says nothing about how much it may take later. An unknown setting
// therefore forbids a scale-down of memory, until a person states the setting in an annotation or in the policy.
//
// A source is a program that reports usage and settings, from the engine's metrics or from the pod's spec.

// statedOverhead is the memory that an engine is assumed to need beside a stated setting, as a share of that setting.
const statedOverhead = 0.25

// StatedSetting is what a person says about the memory setting of a service. At most one field is set. The zero value means that nothing
// was stated.
type StatedSetting struct {
	None  bool    // the service has no such setting
	Bytes int64   // a fixed amount
	Share float64 // of the memory limit, up to 1
}

// Set reads "none", an amount such as "2Gi", a share such as "50%", or "auto" for the zero value.
func (s *StatedSetting) Set(text string) error {
	const leastBytes = 1 << 20
	text = strings.TrimSpace(text)
	number, isShare := strings.CutSuffix(text, "%")
	percent, _ := strconv.ParseFloat(strings.TrimSpace(number), 64)
	bytes, _ := size.ParseMemory(text)
	switch {
	case text == "auto", text == "none":
		*s = StatedSetting{None: text == "none"}
	case isShare && percent >= 1 && percent <= 100:
		*s = StatedSetting{Share: percent / 100}
	case bytes >= leastBytes:
		*s = StatedSetting{Bytes: bytes}
	default:
		return fmt.Errorf("%.40q is no memory setting: write none, an amount such as 2Gi, or a share of the limit such as 50%%", text)
	}
	return nil
}

// String returns the text that Set reads.
func (s *StatedSetting) String() string {
	switch {
	case s.None:
		return "none"
	case s.Bytes > 0:
		return size.FormatMemory(s.Bytes)
	case s.Share > 0:
		return strconv.FormatFloat(100*s.Share, 'g', 10, 64) + "%"
	default:
		return "auto"
	}
}

// statedSetting returns the setting from the workload's annotation, or else from the policy. The annotation is about the main container, so
// it is ignored for a sidecar.
func (f *facts) statedSetting() (stated StatedSetting, err error) {
	if text := f.history.Pods.StatedSetting; text != "" && !f.policy.ForSidecar {
		if err := stated.Set(text); err != nil {
			return stated, err
		}
	}
	return cmp.Or(stated, f.policy.MemorySetting), nil
}

// withStatedSetting combines the settings that sources have reported with the one that a person has stated, and returns those that count.
//
// A statement fills in an unknown setting, and replaces one that is only the engine's default. It may be outdated, so it never replaces a
// value that the engine has reported, and it replaces a value from the pod's spec only with an amount that is at least as large.
func (f *facts) withStatedSetting(settings []Setting) []Setting {
	// If nothing is reported, assume the cautious case: the engine reads its setting only when it starts.
	h, reported := f.history, Setting{ReadAtStart: true}
	if len(settings) > 0 {
		reported = settings[len(settings)-1]
	}
	stated, _ := f.statedSetting() // unknownSetting reports a wrong annotation.
	isConfigured := reported.Bytes > 0 && (reported.FromEngine || !h.Pods.SettingIsDefault)
	isDefault := reported.Bytes > 0 && !isConfigured
	hasAnnotation := h.Pods.StatedSetting != "" && !f.policy.ForSidecar
	switch {
	case stated.None && isDefault && hasAnnotation:
		// Only an annotation cancels an engine's default. A policy's "none" may be meant for many services.
		return nil
	case stated.Bytes == 0 && stated.Share == 0:
		return settings
	case isConfigured && (reported.FromEngine || stated.Bytes < reported.Bytes):
		return settings
	}
	s := Setting{
		Engine: cmp.Or(reported.Engine, h.Pods.Engine, "its engine"), Name: cmp.Or(reported.Name, "memory_setting"), LimitBytes: h.capacity(size.Memory),
		Bytes: stated.Bytes, Mode: SettingFixed, ReadAtStart: reported.ReadAtStart,
	}
	if stated.Share > 0 {
		s.Bytes, s.Mode = times(stated.Share, s.LimitBytes), SettingFollows
		// The engine is trusted to adapt to a new limit while it runs only if a source has reported just that.
		s.ReadAtStart = reported.ReadAtStart || reported.Mode != SettingFollows
	}
	s.FloorBytes = WithHeadroom(s.Bytes, statedOverhead)
	return []Setting{s}
}

// unknownSetting forbids a scale-down of memory for a container that probably has a setting, while that setting is unknown. A container
// probably has one if its pods are stateful, or if it shows signs of a known engine.
//
// This hold, a lower bound at the current size, applies where a scale-down would lower the limit. It also applies to the request alone, if
// the workload's operator refuses a request that is below the setting.
func unknownSetting(f *facts) []Floor {
	h, s := f.history, &f.setting
	engine := cmp.Or(s.Engine, h.Pods.Engine)
	stated, err := f.statedSetting()
	hasNoMaximum := s.FromEngine || s.Mode == SettingFixed // In these cases, a Bytes of 0 means "no maximum", and not "unknown".
	isKnown := s.Bytes > 0 || hasNoMaximum || stated.None || h.Pods.SettingFollows
	mayHaveOne := engine != "" || (h.Pods.Stateful && !f.policy.ForSidecar)
	if !h.Pods.Known || !f.ruleSizes(size.Memory) {
		return nil
	}
	if !f.memoryLimitMayFall() && !h.Pods.SettingInRequest {
		return nil // A lower request takes nothing away that the engine may use.
	}
	if err == nil && (isKnown || !mayHaveOne) {
		return nil
	}
	message := "it has data, and its cache or heap may be configured to use more than it has so far"
	switch {
	case s.Name != "":
		message = fmt.Sprintf("it shows signs of %.100s, and its setting `%s` is unknown", engine, s.Name)
	case engine != "":
		message = fmt.Sprintf("it shows signs of %.100s, and its memory setting is unknown", engine)
	}
	switch {
	case err != nil:
		message = "its annotation tidemark.dev/memory-setting is wrong: " + err.Error()
	case f.policy.ForSidecar:
		message += "; it waits until its policy has memory_setting: none, or an amount such as 2Gi, or a share such as 50%"
	default:
		message += "; it waits until its workload has the annotation tidemark.dev/memory-setting (or its policy has memory_setting) " +
			"with none, an amount such as 2Gi, or a share such as 50%"
	}
	return []Floor{f.hold(size.Memory, Reason{reason.SettingUnknown, message}, time.Time{})}
}
