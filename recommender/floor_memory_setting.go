package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the floors (amounts that a service must at least have) that follow from the memory setting of an engine. The engine is the
// program in the container, and its setting is the configured size of its heap or cache, such as -Xmx of a JVM or shared_buffers of
// PostgreSQL.
//
// A JVM with -Xmx4g may use only 1 GiB today. If it were scaled down by that usage, it would be OOM-killed as soon as its heap grows. In
// the other direction, an engine that has filled its setting may refuse requests as out of memory (a "refusal"). More memory for the
// container then helps only if the setting follows the limit.
//
// readSettings first finds the setting in force, and sets aside the refusals that more memory would not have prevented. Three functions
// then return floors:
//   - fixedSetting is for a fixed amount, such as -Xmx4g. It keeps the 4 GiB, plus the engine's overhead.
//   - followingSetting is for a setting that "follows the limit", which means that it is a share of it, as with -XX:MaxRAMPercentage. It
//     keeps the limit so high that this share covers the usage.
//   - settingTooSmall is for the refusals that were set aside. It asks the owner to raise the setting.
//
// If the mode of a setting is unknown, it is treated as fixed until its past values suggest otherwise. settingHasFollowedLimit is the proof
// that it follows the limit. settingMayFollow is only a suspicion, under which both of the first two floors apply.
//
// Capacity is the memory limit, or else the request.

const (
	// SettingLifetime is how long a setting counts after its last report. Only time in which usage keeps arriving is counted.
	SettingLifetime = day
	// refusalLifetime is for how long a refusal that no raise can prevent is shown as a problem.
	refusalLifetime = time.Hour
	// settingTolerance is by how much an engine may round or reduce the value in a pod's spec.
	settingTolerance = 0.15
)

// Setting is how much memory an engine is configured to use for its cache or heap. The kernel's metrics show neither how much the engine
// may still take, nor that the setting is too small.
type Setting struct {
	Time     time.Time // when it was first reported with this value and limit
	LastSeen time.Time

	Engine, Name string // the names of the engine and of the setting, for messages
	Bytes        int64  // the value; 0 means unknown, or "no maximum" if FromEngine is set or Mode is fixed
	FloorBytes   int64  // Bytes plus the overhead that the engine needs beside the setting
	LimitBytes   int64  // the replica's memory limit at the time; 0 if it had none or that is unknown
	Mode         SettingMode
	ReadAtStart  bool // the engine reads the setting only when it starts
	FromEngine   bool // the value was reported by the engine itself, and not read from the pod's spec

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

// EffectiveSettings returns the reports of the setting that count, oldest first.
//
// A setting can be reported by the engine itself, or be read from the pod's spec. The engine's reports win. But only the spec shows how a
// value came about, for example as a share of the limit, so those details are taken from the spec where the two values agree.
func (h *History) EffectiveSettings() []Setting {
	if len(h.Settings) == 0 {
		return nil
	}
	newest := h.Now
	if len(h.Usage) > 0 { // A service without replicas reports nothing, and its setting must not expire because of that.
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
			// A setting may be a share of the limit up to some maximum. Once it has reached the maximum, it looks fixed, and only the spec
			// shows that it would shrink under a much lower limit. The spec then has the higher FloorBytes.
			if agrees(spec) && float64(spec.FloorBytes) > (1+settingTolerance)*float64(s.FloorBytes) {
				s.FloorBytes = spec.FloorBytes
			}
		}
		// The owner has said that the setting follows the limit.
		if h.Pods.SettingFollows {
			s.Mode = SettingFollows
		}
		if sizeThen := h.changeAt(s.Time); s.LimitBytes == 0 && !h.unlimited(size.Memory) {
			s.LimitBytes = sizeThen.capacity(size.Memory)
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

// readSettings finds the setting in force. It also moves the refusals that more memory would not have prevented from the history's signals
// to f.uselessRefusals, so that they cause no raise.
func (f *facts) readSettings() {
	h := f.history
	settings := f.withStatedSetting(h.EffectiveSettings())
	if len(settings) == 0 {
		return
	}
	f.settings, f.setting = settings, settings[len(settings)-1]
	if f.setting.Mode == "" && h.settingHasFollowedLimit(settings) {
		f.setting.Mode = SettingFollows
	}
	// An engine that reads its setting only at its start is taken to exit when it is full, so its refusals mean restarts.
	h.exitsWhenFull = f.setting.ReadAtStart
	drop(&h.Signals, func(signal Signal) bool {
		isUseless := !signal.Kill && !moreMemoryMayHelp(settings, signal.Time, signal.MemoryBytes)
		if isUseless {
			f.uselessRefusals = append(f.uselessRefusals, signal)
		}
		return isUseless
	})
}

// moreMemoryMayHelp reports whether a higher limit might have prevented a refusal at the given limit. That is so if the setting follows the
// limit, or has no known value.
//
// If the setting's mode is unknown, one raise is allowed in order to find out. A setting that had the same value at a lower limit does not
// follow the limit.
func moreMemoryMayHelp(settings []Setting, refused time.Time, limit int64) bool {
	setting := settingAt(settings, refused)
	if setting.Bytes == 0 {
		return true
	}
	if setting.Mode != "" {
		return setting.Mode == SettingFollows
	}
	for i, s := range settings {
		// The limit and the setting are scraped separately, so a setting that follows may briefly show its new value with the old limit.
		isTransient := i > 0 && i+1 < len(settings) && s.LimitBytes == settings[i-1].LimitBytes && settings[i+1].Time.Sub(s.Time) < resizeTime
		hadLowerLimit := s.LimitBytes < limit && !nearly(s.LimitBytes, limit)
		if s.Bytes == setting.Bytes && hadLowerLimit && !isTransient {
			return false
		}
	}
	return true
}

// settingHasFollowedLimit reports whether the setting has kept its share of the limit when the limit was raised after a refusal. Other
// changes of the limit prove nothing, because a person may have changed the limit and the setting together.
func (h *History) settingHasFollowedLimit(settings []Setting) bool {
	latest := settings[len(settings)-1]
	return slices.ContainsFunc(settings, func(then Setting) bool {
		return latest.hasKeptShareOf(then) && slices.ContainsFunc(h.Signals, func(s Signal) bool {
			return !s.Kill && nearly(s.reportedBytes, then.LimitBytes) && !s.Time.After(latest.Time)
		})
	})
}

// hasKeptShareOf reports whether the limit has changed since an earlier report, while the setting is still the same share of it.
func (s *Setting) hasKeptShareOf(then Setting) bool {
	if then.LimitBytes == 0 || nearly(then.LimitBytes, s.LimitBytes) {
		return false
	}
	return nearly(s.Bytes, times(float64(s.LimitBytes)/float64(then.LimitBytes), then.Bytes))
}

// settingMayFollow reports whether the setting follows the limit, or has an unknown mode and has once changed in proportion to the limit.
// In the second case, the floors of both modes apply. Otherwise each scale-down would shrink the setting, and so allow the next scale-down.
func (f *facts) settingMayFollow() bool {
	if f.setting.Mode != "" {
		return f.setting.Mode == SettingFollows
	}
	return slices.ContainsFunc(f.settings, f.setting.hasKeptShareOf)
}

// resize changes the value of the setting, and scales the overhead in FloorBytes with it. It does nothing if the value is unknown.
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

// fixedSetting keeps the memory that a fixed setting allows the engine to use, even if the engine has not touched it yet.
//
// The overhead beside the setting is only an estimate, so it prevents a scale-down but causes no raise. Memory is raised if the setting
// itself does not fit into the limit, unless the setting is so large that its unit must be wrong.
func fixedSetting(f *facts) []Floor {
	h, s := f.history, &f.setting
	if s.Bytes == 0 || s.Mode == SettingFollows {
		return nil
	}
	need, capacity := max(s.Bytes, s.FloorBytes), h.capacity(size.Memory)
	message := fmt.Sprintf("%s, and %s may need %s to keep that setting with its overhead", s.describe(), s.Engine, Amount(size.Memory, need))
	// Where the memory beside the setting was measured, and is more than the estimated overhead, the measurement counts.
	kept, beside := need, h.peakBesideSetting()
	if whenFull := s.Bytes + beside; beside > 0 && whenFull > need {
		kept, message = whenFull, fmt.Sprintf("%s, and %s has used %s beside that", s.describe(), s.Engine, GiB(beside))
	}
	floors := []Floor{{Resource: size.Memory, Amount: min(kept, h.Current.MemoryBytes), Cause: Reason{reason.EngineSetting, message}}}
	floors[0].brief, floors[0].evidence = "its setting "+s.describe(), s.Bytes
	switch {
	case s.Bytes <= capacity || h.unlimited(size.Memory): // The setting fits.
	case need > maxGrowth*capacity: // It is more than eight times the limit.
		floors[0].Cause.Message += ", which is too far above its size to be believed"
	default:
		floors[0].Amount, floors[0].Limit = need, true
	}
	return floors
}

// followingSetting handles a setting that is a share of the limit. It keeps the limit so high that this share covers the peak usage.
// Suppose that a heap is a quarter of the limit and holds 1 GiB. A limit near the usage of 1 GiB would shrink the heap to a quarter of what
// it holds. The rest of the limit also has to cover what the engine uses beside the setting.
func followingSetting(f *facts) []Floor {
	h, s := f.history, &f.setting
	if s.Bytes == 0 || s.LimitBytes == 0 {
		return nil // The setting's share of the limit is unknown.
	}
	if !f.settingMayFollow() || !f.memoryLimitMayFall() {
		return nil
	}
	share, peak := min(1, float64(s.Bytes)/float64(s.LimitBytes)), h.memoryPeakInWindow
	limit := float64(peak) / share
	message := fmt.Sprintf("`%s` is %.0f %% of the limit, and has to cover the %s that it used", s.Name, 100*share, GiB(peak))
	// rest is the share of the limit that is left beside the setting, if 5 % are to stay free.
	if beside, rest := h.peakBesideSetting(), fullMemory-share; rest > 0 && float64(beside)/rest > limit {
		limit = float64(beside) / rest
		message = fmt.Sprintf("`%s` is %.0f %% of the limit, and the rest has to cover the %s that it used beside that", s.Name, 100*share, GiB(beside))
	}
	limit = min(limit, float64(h.capacity(size.Memory))) // The floor only prevents a scale-down.
	return []Floor{{Resource: size.Memory, Amount: int64(limit), Limit: true, Cause: Reason{reason.EngineSetting, message}}}
}

// settingTooSmall handles refusals that more memory would not have prevented. It tells the owner to raise the setting, and forbids a
// scale-down, because the larger setting will need the memory.
func settingTooSmall(f *facts) (floors []Floor) {
	h, s := f.history, &f.setting
	if len(f.uselessRefusals) == 0 {
		return nil
	}
	last := f.uselessRefusals[len(f.uselessRefusals)-1].Time
	message := "it ran out of memory on " + Date(last)
	// While the refusal is recent and the setting has not changed since, advise a setting that is 20 % larger (clearance).
	if then := settingAt(f.settings, last); h.Now.Sub(last) < refusalLifetime && then.Bytes == s.Bytes {
		advice := fmt.Sprintf("%s: %s, so more memory would not help; raise it to %s or more", message, s.describe(), Amount(size.Memory, times(clearance, s.Bytes)))
		if need := times(clearance, s.FloorBytes); need > h.capacity(size.Memory) {
			advice += ", and memory to " + Amount(size.Memory, need)
		}
		floors = append(floors, f.limitedFloor(Reason{reason.SettingTooSmall, advice}, last.Add(refusalLifetime)))
	}
	if end := last.Add(h.traits.MemoryWindow); h.Now.Before(end) {
		cause := Reason{reason.EngineSetting, fmt.Sprintf("%s, as `%s` was too small; it waits until %s", message, s.Name, Date(end))}
		floors = append(floors, f.hold(size.Memory, cause, end))
	}
	return floors
}
