package kube

import "time"

// CacheFilter picks the measurements of one container's page cache that are worth a row: the first of each hour, and those that differ
// from the last row by more than 5 %. The hourly one tells a cache that stays the same from one that nobody measures.
type CacheFilter struct {
	hour, bytes int64
}

// IsNews reports whether a measurement has to be written, and remembers it if so.
func (f *CacheFilter) IsNews(at time.Time, bytes int64) bool {
	hour := at.Unix() / 3600
	if hour == f.hour && max(bytes-f.bytes, f.bytes-bytes) <= max(f.bytes/20, 1<<20) {
		return false
	}
	f.hour, f.bytes = hour, bytes
	return true
}
