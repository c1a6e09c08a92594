package main

import (
	"io"
	"time"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/sources/cron"
)

// schedulesCmd is `tidemark schedules`, for people who write schedule files. A schedule says when the server computes new recommendations.
type schedulesCmd struct {
	Check schedulesCheckCmd `cmd:"" help:"Check schedule files, and list all problems or the next run of each schedule."`
}

type schedulesCheckCmd struct {
	Files []string `arg:"" name:"file" help:"Schedule files."`
}

// Run prints the problems or the schedules of each file.
func (c *schedulesCheckCmd) Run(stdout io.Writer) error {
	return checkFiles(stdout, c.Files, func(file string) error {
		schedules, err := loadSchedules(file)
		if err != nil {
			return err
		}
		var rows report.Table
		rows.Add("SCHEDULE", "TIMING", "NEXT RUN")
		for _, schedule := range schedules {
			next := schedule.Timing.Next(time.Now()).In(schedule.TimeZone.Location).Format(time.RFC3339)
			if schedule.Suspend {
				next = "suspended"
			}
			rows.Add(schedule.Name, schedule.Timing.String(), next)
		}
		return rows.Flush(stdout)
	})
}

func loadSchedules(file string) ([]*cron.Schedule, error) {
	content, err := yamlfile.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return cron.ReadSchedules(file, content)
}
