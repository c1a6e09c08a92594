package kube

import "time"

// CacheFilter picks the measurements of one container's page cache that are worth storing: the first of each hour, and those that differ
// from the last stored one by more than 5 % and more than 1 MiB. Without the hourly one, a cache that stays the same would look like one
// that nobody measures.
type CacheFilter struct {
	hour, bytes int64 // of the last stored measurement; the hour counts from 1970
}

// ShouldWrite reports whether a measurement has to be written, and remembers it if so.
func (f *CacheFilter) ShouldWrite(at time.Time, bytes int64) bool {
	hour := at.Unix() / 3600
	if hour == f.hour && max(bytes-f.bytes, f.bytes-bytes) <= max(f.bytes/20, 1<<20) {
		return false
	}
	f.hour, f.bytes = hour, bytes
	return true
}
