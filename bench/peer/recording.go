package main

import (
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
)

// recordedFamily is a metric in a scrape that was recorded on a real node.
type recordedFamily struct {
	name     string
	comments string
	series   []recordedSeries
}

type recordedSeries struct {
	text         string // It is the name with the labels.
	value        float64
	hasTimestamp bool
}

// readRecording reads a compressed scrape, and keeps the order and the spelling of its lines.
func readRecording(path string) ([]recordedFamily, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	unpacked, err := gzip.NewReader(file)
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(unpacked)
	if err != nil {
		return nil, err
	}
	var families []recordedFamily
	for _, block := range strings.Split(string(content), "# HELP ")[1:] {
		var family recordedFamily
		family.name, _, _ = strings.Cut(block, " ")
		for line := range strings.Lines("# HELP " + block) {
			if strings.HasPrefix(line, "#") {
				family.comments += line
				continue
			}
			end := max(strings.LastIndex(line, "}")+1, len(family.name))
			number, _, hasTimestamp := strings.Cut(strings.TrimSpace(line[end:]), " ")
			value, err := strconv.ParseFloat(number, 64)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", path, err)
			}
			family.series = append(family.series, recordedSeries{line[:end], value, hasTimestamp})
		}
		families = append(families, family)
	}
	return families, nil
}

// label returns the value of a label, which is empty if the series lacks it.
func (s recordedSeries) label(name string) string {
	_, rest, _ := strings.Cut(strings.Replace(s.text, "{", ",", 1), ","+name+`="`)
	value, _, _ := strings.Cut(rest, `"`)
	return value
}

// with returns the series with other values for those of some labels that are not empty.
func (s recordedSeries) with(labels map[string]string) recordedSeries {
	for name, value := range labels {
		if old := s.label(name); old != "" {
			for _, start := range []string{"{" + name + `="`, "," + name + `="`} {
				s.text = strings.Replace(s.text, start+old, start+value, 1)
			}
		}
	}
	return s
}

// pattern is the text of a series, cut at each $. Every second part is the name of something that differs between pods.
type pattern []string

func (s recordedSeries) pattern() pattern { return strings.Split(s.text, "$") }

// appendSample appends the series of a pod and its value.
func (parts pattern) appendSample(text []byte, p *pod, value float64) []byte {
	for _, part := range parts {
		switch part {
		case "namespace":
			part = p.namespace
		case "workload":
			part = p.name
		case "pod":
			part = p.podName
		case "uid":
			part = p.podUID
		case "node":
			part = p.node
		case "sandbox":
			part = p.sandboxID
		case "container":
			part = p.containerID()
		}
		text = append(text, part...)
	}
	if value == 0 {
		return append(text, " 0"...)
	}
	return strconv.AppendFloat(append(text, ' '), value, 'g', -1, 64)
}
