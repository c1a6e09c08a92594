package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	// SettingLifetime is for how long a setting counts after its last report, while usage keeps coming.
	SettingLifetime = day
	// refusalLifetime is for how long a refusal that no raise can prevent is shown as a problem.
	refusalLifetime = time.Hour
	// settingTolerance is by how much an engine may round or reduce the value in a pod's spec.
	settingTolerance = 0.15
)

// Setting is how much memory an engine is configured to use for its cache or heap. The kernel's figures show neither this claim nor
// that it is too small.
type Setting struct {
	Time     time.Time // when it was first reported with this value and limit
	LastSeen time.Time

	Engine, Name string // for people
	Bytes        int64  // 0 is no maximum if the engine reports it or the mode is fixed, and is otherwise unknown
	FloorBytes   int64  // with what the engine needs beside it
	LimitBytes   int64  // the replica's memory limit at the time; 0 if it had none or that is unknown
	Mode         SettingMode
	ReadAtStart  bool // a running engine keeps its value
	FromEngine   bool // the engine has reported it, and not the pod's spec

	// BesideBytes is the most memory that a replica was seen to use outside the setting while this report was in force, such as private
	// memory beside shared buffers. It is 0 if the source cannot tell the two apart.
	BesideBytes int64
	// Heap says that the setting bounds a heap with garbage collection, which works as well in less memory, unlike a cache.
	Heap bool
	// BaseBytes is the part of FloorBytes that would stay the same with a smaller setting.
	BaseBytes int64
}

// SettingMode says whether a setting changes with the memory limit. It is empty if that is unknown.
type SettingMode string

// The modes of a setting.
const (
	SettingFixed   SettingMode = "fixed"
	SettingFollows SettingMode = "follows"
)

// EffectiveSettings returns the settings that count, oldest first. What the engine reports wins over the pod's spec. Only the spec
// says how a value came about, so that still counts where the two agree.
func (h *History) EffectiveSettings() []Setting {
	if len(h.Settings) == 0 {
		return nil
	}
	newest := h.Now
	if len(h.Usage) > 0 { // nothing is reported of a service that is asleep
		newest = time.Unix(h.Usage[len(h.Usage)-1].Start, 0)
	}
	reports := func(fromEngine bool) []Setting {
		list := slices.DeleteFunc(slices.Clone(h.Settings), func(s Setting) bool { return s.FromEngine != fromEngine })
		if len(list) == 0 || newest.Sub(list[len(list)-1].LastSeen) > SettingLifetime {
			return nil
		}
		return list
	}
	settings, specs := reports(true), reports(false)
	if settings == nil {
		settings, specs = specs, nil
	}
	for i := range settings {
		s := &settings[i]
		agrees := func(spec Setting) bool {
			return math.Abs(float64(s.Bytes-spec.Bytes)) < settingTolerance*float64(spec.Bytes)
		}
		if slices.ContainsFunc(specs, agrees) {
			spec := settingAt(specs, s.LastSeen)
			s.Mode, s.ReadAtStart, s.Name, s.Heap = spec.Mode, spec.ReadAtStart, spec.Name, spec.Heap
			// Only the spec knows of a share that has reached its maximum. Its floor is higher, as it shrinks under a much lower limit.
			if agrees(spec) && float64(spec.FloorBytes) > (1+settingTolerance)*float64(s.FloorBytes) {
				s.FloorBytes = spec.FloorBytes
			}
		}
		if h.Pods.SettingFollows {
			s.Mode = SettingFollows
		}
		if had := h.changeAt(s.Time); s.LimitBytes == 0 && !h.unlimited(size.Memory) {
			s.LimitBytes = had.capacity(size.Memory)
		}
	}
	return settings
}

// settingAt returns the setting at a time, or the first one if all are later.
func settingAt(settings []Setting, t time.Time) Setting {
	for _, s := range slices.Backward(settings) {
		if !s.Time.After(t) {
			return s
		}
	}
	return settings[0]
}

// readSettings finds the setting in force, and takes the refusals out of the history that more memory would not have prevented.
func (f *facts) readSettings() {
	h := f.history
	settings := f.withStatedSetting(h.EffectiveSettings())
	if len(settings) == 0 {
		return
	}
	f.settings, f.setting = settings, settings[len(settings)-1]
	if f.setting.Mode == "" && h.hasFollowed(settings) {
		f.setting.Mode = SettingFollows
	}
	h.exitsWhenFull = f.setting.ReadAtStart
	drop(&h.Signals, func(signal Signal) bool {
		isUseless := !signal.Kill && !mayHelp(settings, signal.Time, h.MemoryAt(signal))
		if isUseless {
			f.uselessRefusals = append(f.uselessRefusals, signal)
		}
		return isUseless
	})
}

// mayHelp reports whether more memory may have prevented a refusal at a limit. Where it is unknown whether the setting follows the
// limit, one raise finds out: it does not if it had the same value at a lower limit.
func mayHelp(settings []Setting, refused time.Time, limit int64) bool {
	setting := settingAt(settings, refused)
	if setting.Bytes == 0 || setting.Mode != "" {
		return setting.Bytes == 0 || setting.Mode == SettingFollows
	}
	for i, s := range settings {
		// Limit and setting are scraped apart, so a setting that follows may show its new value beside the old limit for a moment.
		isGlimpse := i > 0 && i+1 < len(settings) && s.LimitBytes == settings[i-1].LimitBytes && settings[i+1].Time.Sub(s.Time) < resizeTime
		if s.Bytes == setting.Bytes && s.LimitBytes < limit && !nearly(s.LimitBytes, limit) && !isGlimpse {
			return false
		}
	}
	return true
}

// hasFollowed reports whether the setting has kept its share of the limit since a refusal raised that. A person may change both at
// once too, so other changes prove nothing.
func (h *History) hasFollowed(settings []Setting) bool {
	now := settings[len(settings)-1]
	return slices.ContainsFunc(settings, func(then Setting) bool {
		return now.hasKeptShareOf(then) && slices.ContainsFunc(h.Signals, func(s Signal) bool { return !s.Kill && nearly(s.MemoryBytes, then.LimitBytes) })
	})
}

// hasKeptShareOf reports whether an earlier setting was the same share of another limit.
func (s *Setting) hasKeptShareOf(then Setting) bool {
	if then.LimitBytes == 0 || nearly(then.LimitBytes, s.LimitBytes) {
		return false
	}
	return nearly(s.Bytes, times(float64(s.LimitBytes)/float64(then.LimitBytes), then.Bytes))
}

// settingMayFollow reports whether the setting follows the limit, or has done so once while nothing says that it is fixed. Such a
// setting gets the floors of both modes. Otherwise each scale-down would shrink it, and so allow the next.
func (f *facts) settingMayFollow() bool {
	if f.setting.Mode != "" {
		return f.setting.Mode == SettingFollows
	}
	return slices.ContainsFunc(f.settings, f.setting.hasKeptShareOf)
}

// resize gives a known setting another value, with the overhead for that.
func (s *Setting) resize(bytes int64) {
	if s.Bytes > 0 {
		overhead := max(1, float64(s.FloorBytes-s.BaseBytes)/float64(s.Bytes))
		s.Bytes, s.FloorBytes = bytes, times(overhead, bytes)+s.BaseBytes
	}
}

func (s *Setting) describe() string {
	return fmt.Sprintf("`%s` is %s", s.Name, Amount(size.Memory, s.Bytes))
}

// peakBesideSetting returns the most memory that a replica has used outside its setting in the memory window, or 0 if that is unknown.
// Every report counts, since the source that has measured it need not be the one that knows the value.
func (h *History) peakBesideSetting() (peak int64) {
	for i := range h.Settings {
		if s := &h.Settings[i]; h.Now.Sub(s.LastSeen) < h.traits.MemoryWindow {
			peak = max(peak, s.BesideBytes)
		}
	}
	return min(peak, h.memoryPeakInWindow)
}

// fixedSetting keeps the memory that an engine may use, although it has not touched it yet. The overhead is an estimate, so it only
// holds a scale-down. Memory is raised if the setting itself does not fit, unless it is so large that its unit must be wrong.
func fixedSetting(f *facts) []Floor {
	h, s := f.history, &f.setting
	if s.Bytes == 0 || s.Mode == SettingFollows {
		return nil
	}
	need, capacity := max(s.Bytes, s.FloorBytes), h.capacity(size.Memory)
	message := fmt.Sprintf("%s, and %s may need %s to keep that setting with its overhead", s.describe(), s.Engine, Amount(size.Memory, need))
	kept, beside := need, h.peakBesideSetting()
	if whenFull := s.Bytes + beside; beside > 0 && whenFull > need {
		kept, message = whenFull, fmt.Sprintf("%s, and %s has used %s beside that", s.describe(), s.Engine, GiB(beside))
	}
	floors := []Floor{{Resource: size.Memory, Amount: min(kept, h.Current.MemoryBytes), Cause: Reason{reason.EngineSetting, message}}}
	floors[0].brief, floors[0].evidence = "its setting "+s.describe(), s.Bytes
	switch {
	case s.Bytes <= capacity || h.unlimited(size.Memory):
	case need > maxGrowth*capacity:
		floors[0].Cause.Message += ", which is too far above its size to be believed"
	default:
		floors[0].Amount, floors[0].Limit = need, true
	}
	return floors
}

// followingSetting keeps a setting that is a share of the limit above the memory in use. A heap of a quarter of the limit would
// otherwise shrink to a quarter of what it holds. The rest of the limit has to hold what the engine uses beside the setting.
func followingSetting(f *facts) []Floor {
	h, s := f.history, &f.setting
	if s.Bytes == 0 || s.LimitBytes == 0 {
		return nil // Its share is unknown.
	}
	if !f.settingMayFollow() || !f.memoryLimitMayFall() {
		return nil
	}
	share, peak := min(1, float64(s.Bytes)/float64(s.LimitBytes)), h.memoryPeakInWindow
	limit := float64(peak) / share
	message := fmt.Sprintf("`%s` is %.0f %% of the limit, and has to cover the %s that it used", s.Name, 100*share, GiB(peak))
	if beside, rest := h.peakBesideSetting(), fullMemory-share; rest > 0 && float64(beside)/rest > limit {
		limit = float64(beside) / rest
		message = fmt.Sprintf("`%s` is %.0f %% of the limit, and the rest has to cover the %s that it used beside that", s.Name, 100*share, GiB(beside))
	}
	limit = min(limit, float64(h.capacity(size.Memory)))
	return []Floor{{Resource: size.Memory, Amount: int64(limit), Limit: true, Cause: Reason{reason.EngineSetting, message}}}
}

// uselessRefusals names a setting that is too small for the service, and keeps the memory that a larger one will need.
func uselessRefusals(f *facts) (floors []Floor) {
	h, s := f.history, &f.setting
	if len(f.uselessRefusals) == 0 {
		return nil
	}
	last := f.uselessRefusals[len(f.uselessRefusals)-1].Time
	message := "it ran out of memory on " + Date(last)
	if then := settingAt(f.settings, last); h.Now.Sub(last) < refusalLifetime && then.Bytes == s.Bytes {
		advice := fmt.Sprintf("%s: %s, so more memory would not help; raise it to %s or more", message, s.describe(), Amount(size.Memory, times(clearance, s.Bytes)))
		if need := times(clearance, s.FloorBytes); need > h.capacity(size.Memory) {
			advice += ", and memory to " + Amount(size.Memory, need)
		}
		floors = append(floors, f.cannotRaise(Reason{reason.SettingTooSmall, advice}, last.Add(refusalLifetime)))
	}
	if end := last.Add(h.traits.MemoryWindow); h.Now.Before(end) {
		cause := Reason{reason.EngineSetting, fmt.Sprintf("%s, as `%s` was too small; it waits until %s", message, s.Name, Date(end))}
		floors = append(floors, f.hold(size.Memory, cause, end))
	}
	return floors
}
