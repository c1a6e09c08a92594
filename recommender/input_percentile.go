package recommender

import (
	"math"
	"slices"
)

// pivotSampleSize is how many values the pivot is chosen from. A range with no more values than this is simply sorted.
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
	// wanted is the index that the result would have in sorted order. Each round splits values[low:high] into the values below, equal to
	// and above a pivot, and continues with the part that contains wanted.
	for low, high := 0, len(values); ; {
		if high-low <= pivotSampleSize {
			slices.Sort(values[low:high])
			return values[wanted]
		}
		pivot := estimatePivot(values[low:high], wanted-low)
		firstEqual := partition(values[low:high], pivot-1) + low
		if wanted < firstEqual {
			high = firstEqual
			continue
		}
		firstAbove := partition(values[firstEqual:high], pivot) + firstEqual
		if wanted < firstAbove {
			return pivot
		}
		low = firstAbove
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
	// Every value is swapped to position n, but n moves on only if the value belongs to the front. values[n:i] are all above most, so
	// swapping another such value among them does no harm.
	for i, value := range values {
		values[i] = values[n]
		values[n] = value
		if value <= most {
			n++
		}
	}
	return n
}
