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

// Update reports whether a source has to send a setting to the server. s is what the source has last sent, and next is its newest reading.
// If the result is true, s has become the setting to send.
//
// BesideBytes is the memory that the container uses outside the setting, such as private memory beside shared buffers. In next, it is what
// was measured since the last call. It changes all the time, and each new Time adds a row to the database. So s keeps the peak of
// BesideBytes, and gets a new Time only in the first of these cases:
//   - The setting itself differs, or the peak is too high and its row is a day old. A new row begins, with the new BesideBytes.
//   - BesideBytes exceeds the peak. The same row is sent with the higher peak.
//   - Nothing has changed, but s was sent hours ago. It is sent again, so that it does not expire on the server.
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
