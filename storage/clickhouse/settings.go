package clickhouse

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
)

// This file stores and reads settings. A setting says how much memory the program in a container (its engine) is configured to use, such as
// a JVM's heap or PostgreSQL's shared buffers. Tidemark's sources of measurements report it repeatedly. They learn it from the running
// engine or from the pod's spec, and the column from_engine keeps these two kinds apart.
//
// A row has two times: since (Setting.Time) is when the setting took effect, and reported_at is when it was last reported. Within each
// kind, the row with the latest since is the setting in force. Of several rows with the same since, the one with the latest reported_at
// replaces the others.

// maxSettings is how many of a service's newest settings are read. It applies separately to those from the engine and from the spec.
const maxSettings = 100

// SaveSettings stores how much memory the engines of services are configured to use. The key of a row is the service, from_engine and
// since, so reporting a setting again with the same Time only renews its reported_at.
func (db *DB) SaveSettings(ctx context.Context, settings []model.Setting) error {
	var rows [][]any
	now := time.Now()
	future, err := db.readFutureSettings(ctx, settings, now)
	if err != nil {
		_ = db.tolerate("service_settings", err) // If the table is missing or forbidden, this holds back scale-downs of memory.
		return err
	}
	for _, s := range settings {
		if s.Time.Unix() <= 0 || s.Time.After(now.Add(time.Hour)) { // A time far in the future would hide all later settings.
			s.Time = now
		}
		add := func(since, reported time.Time) {
			rows = append(rows, []any{
				s.Service, s.FromEngine, since, s.Engine, s.Name, uint64(s.Bytes), uint64(s.FloorBytes), uint64(s.LimitBytes), string(s.Mode), s.ReadAtStart, reported,
				uint64(s.BesideBytes), s.Heap, uint64(s.BaseBytes),
			})
		}
		add(s.Time, now)
		// future has the stored rows that a clock that was ahead has dated in the future. They would hide s. For example, it is 12:00, s
		// has been in force since 11:00, and a stored row has the since 15:00. A reader would take that row for the newest setting. So it
		// is overwritten: s is written once more, with the since 15:00 and a later reported_at than that row has.
		for i := range future[s.Service] {
			row := &future[s.Service][i]
			// Only the setting that is in force now may overwrite a row. row.present is the latest since that is not in the future, among
			// the service's settings of the row's kind. s is in force if it is of that kind, has begun, and is not older than row.present.
			isInForce := row.fromEngine == s.FromEngine && !s.Time.After(now) && s.Time.UnixMilli() >= row.present.UnixMilli()
			// The row hides s if it begins in the future, or if it has the key of s and only its reported_at is in the future.
			if isInForce && (row.since.After(now) || row.since.UnixMilli() == s.Time.UnixMilli()) {
				row.present, row.reported = s.Time, slices.MaxFunc([]time.Time{now, row.reported.Add(time.Millisecond)}, time.Time.Compare)
				add(row.since, row.reported)
			}
		}
	}
	const columns = "service, from_engine, since, engine_name, setting_name, bytes, floor_bytes, limit_bytes, mode, read_at_start, reported_at, " +
		"beside_bytes, heap, base_bytes"
	err = db.insertThroughViews(ctx, func(ctx context.Context) error { return db.insertRows(ctx, "service_settings", columns, rows) })
	_ = db.tolerate("service_settings", err) // The caller needs the error all the same, to send the settings again.
	return err
}

// readSettings reads the newest report of each setting that is not discarded. names is the list of services in SQL.
//
// With a discard, a person declares the input of a period wrong. It covers two groups of reports:
//
//   - Those that were made in the period, whatever their since is.
//   - Those whose since is in the period, if they were made before the person created the discard.
//
// For example, at 14:00 a person discards 10:00 to 11:00. A setting with the since 10:30 that was reported at 13:00 is left out. If it is
// correct, a source reports it again at 14:05 with the same since, and then it counts again.
func (db *DB) readSettings(ctx context.Context, h *histories, names string) error {
	// discarded is that rule in SQL, where d.3 is the time at which the discard was made. AllButUsage selects the discards that cover
	// settings.
	discarded := h.discards.condition(AllButUsage, inPeriod("reported_at")+" OR "+inPeriod("since")+" AND toUnixTimestamp64Milli(reported_at) <= d.3")
	where := fmt.Sprintf("WHERE service IN (%s) AND NOT %s", names, discarded)
	// A discarded report may have replaced a good one in service_settings. service_setting_reports keeps every report, so it still has the
	// good one. Read both tables if any discard applies.
	if discarded != noneDiscarded {
		err := db.readSettingsFrom(ctx, h, fmt.Sprintf(
			"(SELECT * FROM (SELECT * FROM %s UNION ALL SELECT * FROM %s) %s ORDER BY reported_at DESC LIMIT 1 BY service, from_engine, since)",
			db.table("service_settings"), db.table("service_setting_reports"), where))
		// If a table is missing or forbidden, tolerateRead notes that and returns nil. Then go on, and read service_settings alone.
		if err == nil || db.tolerateRead(h, "service_setting_reports", err) != nil {
			return err
		}
	}
	return db.tolerateRead(h, "service_settings", db.readSettingsFrom(ctx, h, db.table("service_settings")+" FINAL "+where))
}

// readSettingsFrom adds the newest settings of each service to its history, oldest first. rows is the SQL after FROM. Other programs can
// write to the table, so times in the future, texts, amounts and unknown modes are cleaned.
func (db *DB) readSettingsFrom(ctx context.Context, h *histories, rows string) error {
	sql := fmt.Sprintf(`SELECT * FROM (
			SELECT service, from_engine, since, reported_at, engine_name, setting_name, bytes, floor_bytes, limit_bytes, mode, read_at_start,
				beside_bytes, heap, base_bytes
			FROM %s ORDER BY since DESC LIMIT %d BY service, from_engine)
		ORDER BY since`, rows, maxSettings)
	var (
		service, engine, name, mode string
		bytes, floor, limit         uint64
		beside, base                uint64
		s                           recommender.Setting
	)
	valid := func(bytes uint64) int64 { return model.AllocatedSize(0, bytes, 0).MemoryBytes }
	return db.scan(ctx, sql, func() {
		s.Time, s.Engine, s.Name = h.clamp(s.Time), model.ValidText(engine, model.MaxNameLength), model.ValidText(name, model.MaxNameLength)
		s.Bytes, s.FloorBytes, s.LimitBytes, s.Mode = valid(bytes), valid(floor), valid(limit), recommender.SettingMode(mode)
		s.BesideBytes, s.BaseBytes = valid(beside), valid(base)
		if s.Mode != recommender.SettingFixed && s.Mode != recommender.SettingFollows {
			s.Mode = ""
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		history := h.history([]byte(service))
		history.Settings = append(history.Settings, s)
	}, &service, &s.FromEngine, &s.Time, &s.LastSeen, &engine, &name, &bytes, &floor, &limit, &mode, &s.ReadAtStart, &beside, &s.Heap, &base)
}
