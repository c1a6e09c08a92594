package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/klauspost/compress/snappy"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

const (
	scrapeInterval = time.Minute
	// blockLength is that of most blocks under the default retention. Starting with it saves the compactions that lead there.
	blockLength = "18h"
	// writtenAtOnce stays below half a block, by which Prometheus accepts samples that are older than its newest one.
	writtenAtOnce = 4 * time.Hour
	// staleMarker is the value with which Prometheus ends a series that a scrape no longer has.
	staleMarker = 0x7ff0000000000002
)

// startPrometheus runs a Prometheus that scrapes nothing, and takes remote writes.
func startPrometheus(ctx context.Context, directory, address string) (*process.Process, error) {
	config := filepath.Join(directory, "prometheus.yaml")
	if err := os.WriteFile(config, nil, 0o600); err != nil {
		return nil, err
	}
	command := exec.CommandContext(ctx, "prometheus", "--config.file="+config, "--storage.tsdb.path="+filepath.Join(directory, "data"),
		"--web.listen-address="+address, "--web.enable-remote-write-receiver", "--log.level=error",
		"--storage.tsdb.min-block-duration="+blockLength, "--storage.tsdb.max-block-duration="+blockLength)
	command.Stderr, command.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	prometheus, err := process.Start(command, filepath.Join(directory, "log"))
	if err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if err := send(ctx, http.MethodGet, "http://"+address+"/-/ready", nil); err == nil || time.Now().After(deadline) {
			return prometheus, err
		}
	}
}

func send(ctx context.Context, method, url string, body []byte) error {
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("%s: %s: %s", url, response.Status, answer)
	}
	return err
}

// write sends the samples of a cluster to Prometheus, oldest first.
func (c *cluster) write(ctx context.Context, address string) error {
	for from := c.from; from.Before(c.to); from = from.Add(writtenAtOnce) {
		var request []byte
		to := slices.MinFunc([]time.Time{from.Add(writtenAtOnce), c.to}, time.Time.Compare)
		for _, s := range c.series {
			if s.to.Add(scrapeInterval).After(from) && s.from.Before(to) && s.from.Before(s.to) {
				request = appendField(request, 1, s.encode(from, to))
			}
		}
		if err := send(ctx, http.MethodPost, "http://"+address+"/api/v1/write", snappy.Encode(nil, request)); err != nil {
			return err
		}
	}
	return nil
}

// encode returns the remote write protocol's TimeSeries for the scrapes between two times.
func (s series) encode(from, to time.Time) (message []byte) {
	for _, name := range slices.Sorted(maps.Keys(s.labels)) {
		message = appendField(message, 1, appendField(appendField(nil, 1, []byte(name)), 2, []byte(s.labels[name])))
	}
	var sample []byte
	for t := from; t.Before(to) && t.Before(s.to.Add(scrapeInterval)); t = t.Add(scrapeInterval) {
		if t.Before(s.from) {
			continue
		}
		bits := uint64(staleMarker)
		if t.Before(s.to) {
			bits = math.Float64bits(s.value(t))
		}
		sample = protowire.AppendFixed64(protowire.AppendTag(sample[:0], 1, protowire.Fixed64Type), bits)
		sample = protowire.AppendVarint(protowire.AppendTag(sample, 2, protowire.VarintType), uint64(t.UnixMilli()))
		message = appendField(message, 2, sample)
	}
	return message
}

func appendField(message []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(message, number, protowire.BytesType), value)
}
