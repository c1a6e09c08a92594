package model

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// Setting is how much memory the program in a container is configured to use, such as the heap of a JVM. A source, the component that
// watches the container, reads the setting and sends it to the server. In a write, LastSeen is when the source last sent the setting, and
// storage replaces it with a time of its own.
type Setting struct {
	Service string
	recommender.Setting
}

// Update decides whether a source has to send its newest reading, next, to the server. s is the setting that it has last sent, and becomes
// the one to send if the result is true. That is so if the setting differs, if the container uses more memory outside the setting than
// before, or if s was sent hours ago and would otherwise expire on the server.
//
// next.BesideBytes is the memory outside the setting that was measured since the last call, such as private memory beside shared buffers.
// It changes all the time, and each new Time adds a row to the database. So s keeps its Time and the peak of BesideBytes, and a lower
// amount starts a new row only once a day.
func (s *Setting) Update(next Setting, now time.Time) (isDue bool) {
	const noise = 0.02 // BesideBytes counts as unchanged within this share
	beside := next.BesideBytes
	// Copy the fields that always differ, so that next != *s compares only the setting itself.
	next.Time, next.LastSeen, next.BesideBytes = s.Time, s.LastSeen, s.BesideBytes
	peakIsOld := now.Sub(s.Time) >= 24*time.Hour && recommender.WithHeadroom(beside, noise) < s.BesideBytes
	switch {
	case next != *s, peakIsOld:
		next.Time, next.BesideBytes = now, beside
	case beside > recommender.WithHeadroom(s.BesideBytes, noise):
		next.BesideBytes = beside
	case now.Sub(s.LastSeen) < recommender.SettingLifetime/4:
		return false
	}
	next.LastSeen = now
	*s = next
	return true
}

var settingModes = map[tidemarkv1.SettingMode]recommender.SettingMode{
	tidemarkv1.SettingMode_SETTING_MODE_FIXED:         recommender.SettingFixed,
	tidemarkv1.SettingMode_SETTING_MODE_FOLLOWS_LIMIT: recommender.SettingFollows,
}

// SettingToAPI returns the message for a setting.
func SettingToAPI(s Setting) *tidemarkv1.MemorySetting {
	message := &tidemarkv1.MemorySetting{
		Service: s.Service, ChangeTime: timestamppb.New(s.Time), Engine: s.Engine, Name: s.Name,
		Bytes: s.Bytes, FloorBytes: s.FloorBytes, LimitBytes: s.LimitBytes, ReadAtStart: s.ReadAtStart, FromEngine: s.FromEngine,
		BesideBytes: s.BesideBytes, Heap: s.Heap, BaseBytes: s.BaseBytes,
	}
	for converted, mode := range settingModes {
		if mode == s.Mode {
			message.Mode = converted
		}
	}
	return message
}

// SettingFromAPI returns the setting in a message. One without a time is from now.
func SettingFromAPI(s *tidemarkv1.MemorySetting, now time.Time) Setting {
	return Setting{s.GetService(), recommender.Setting{
		Time: TimeFromAPI(s.GetChangeTime(), now), Engine: s.GetEngine(), Name: s.GetName(),
		Bytes: s.GetBytes(), FloorBytes: s.GetFloorBytes(), LimitBytes: s.GetLimitBytes(),
		Mode: settingModes[s.GetMode()], ReadAtStart: s.GetReadAtStart(), FromEngine: s.GetFromEngine(),
		BesideBytes: s.GetBesideBytes(), Heap: s.GetHeap(), BaseBytes: s.GetBaseBytes(),
	}}
}
