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

// An engine touches its cache or heap only as it fills it, so usage says nothing about what it is allowed to take. A setting that no
// source can read is therefore missing data, until a person states it.

// statedOverhead is what an engine is taken to need beside a stated amount, as a share of that.
const statedOverhead = 0.25

// StatedSetting is what a person says about the memory setting of a service. It has at most one of its fields, and the zero value says
// nothing.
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

// statedSetting returns what the workload's annotation says, or else the policy. The annotation is about the main container.
func (f *facts) statedSetting() (stated StatedSetting, err error) {
	if text := f.history.Pods.StatedSetting; text != "" && !f.policy.ForSidecar {
		if err := stated.Set(text); err != nil {
			return stated, err
		}
	}
	return cmp.Or(stated, f.policy.MemorySetting), nil
}

// withStatedSetting returns the settings that count beside a person's statement. That fills in what is unknown, and replaces the default
// of an engine. It hides nothing that a source has read, since it may be outdated, except that a larger amount replaces a smaller one.
func (f *facts) withStatedSetting(settings []Setting) []Setting {
	h, read := f.history, Setting{ReadAtStart: true}
	if len(settings) > 0 {
		read = settings[len(settings)-1]
	}
	stated, _ := f.statedSetting()
	isRead := read.Bytes > 0 && (read.FromEngine || !h.Pods.SettingIsDefault)
	switch {
	case stated.None && read.Bytes > 0 && !isRead && h.Pods.StatedSetting != "" && !f.policy.ForSidecar:
		return nil // A policy's "none" may be for a whole fleet, and leaves defaults as they are.
	case stated.Bytes == 0 && stated.Share == 0, isRead && (read.FromEngine || stated.Bytes < read.Bytes):
		return settings
	}
	s := Setting{
		Engine: cmp.Or(read.Engine, h.Pods.Engine, "its engine"), Name: cmp.Or(read.Name, "memory_setting"), LimitBytes: h.capacity(size.Memory),
		Bytes: stated.Bytes, Mode: SettingFixed, ReadAtStart: read.ReadAtStart,
	}
	if stated.Share > 0 {
		s.Bytes, s.Mode = times(stated.Share, s.LimitBytes), SettingFollows
		s.ReadAtStart = read.ReadAtStart || read.Mode != SettingFollows
	}
	s.FloorBytes = WithHeadroom(s.Bytes, statedOverhead)
	return []Setting{s}
}

// unknownSetting keeps the memory limit of a container that has data or shows signs of an engine, while its setting is unknown. It also keeps
// a request below the limit if an operator compares that with the setting.
func unknownSetting(f *facts) []Floor {
	h, s := f.history, &f.setting
	engine := cmp.Or(s.Engine, h.Pods.Engine)
	stated, err := f.statedSetting()
	hasNoMaximum := s.FromEngine || s.Mode == SettingFixed
	isKnown := s.Bytes > 0 || hasNoMaximum || stated.None || h.Pods.SettingFollows
	mayHaveOne := engine != "" || h.Pods.Stateful && !f.policy.ForSidecar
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
