package recommender

import (
	"math"
	"slices"
)

// pivotSampleSize is how many values the pivot is chosen from. So few values are also simply sorted.
const pivotSampleSize = 16

// Percentile returns the smallest of the values that the given share of them does not exceed, or 0 without values. For example, a share of
// 0.95 gives the 95th percentile. It changes the order of the values.
//
// It uses quickselect, because sorting all values would take most of the time of a decision.
func Percentile(values []int64, share float64) int64 {
	if len(values) == 0 {
		return 0
	}
	wanted := max(0, int(math.Ceil(share*float64(len(values))))-1)
	for low, high := 0, len(values); ; {
		if high-low <= pivotSampleSize {
			slices.Sort(values[low:high])
			return values[wanted]
		}
		pivot := estimatePivot(values[low:high], wanted-low)
		equal := partition(values[low:high], pivot-1) + low // the first that is not below the pivot
		if wanted < equal {
			high = equal
			continue
		}
		above := partition(values[equal:high], pivot) + equal
		if wanted < above {
			return pivot
		}
		low = above
	}
}

// estimatePivot returns a value that would be near the given index if the values were sorted. It looks only at an evenly spaced sample.
func estimatePivot(values []int64, index int) int64 {
	var sample [pivotSampleSize]int64
	for i := range sample {
		sample[i] = values[i*len(values)/len(sample)]
	}
	slices.Sort(sample[:])
	return sample[index*len(sample)/len(values)]
}

// partition moves the values up to the given one to the front, and returns how many there are.
func partition(values []int64, most int64) int {
	n := 0
	for i, value := range values {
		values[i] = values[n]
		values[n] = value
		if value <= most {
			n++
		}
	}
	return n
}
