package phrase_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
)

func TestShortenedTextIsValidAndFits(t *testing.T) {
	for text, want := range map[string]string{
		"12345678":    "12345678",
		"123456789":   "12345…",
		"äääää":       "ää…",
		"a\xffb":      "a\uFFFDb",
		"1234567\xff": "12345…",
	} {
		assert.Equal(t, want, phrase.Shorten(text, 8))
	}
	assert.Equal(t, "…", phrase.Shorten("text", 1))
}

func TestListCountsWhatItLeavesOut(t *testing.T) {
	assert.Equal(t, "a, b", phrase.List([]string{"a", "b"}, 2))
	assert.Equal(t, "a, a and 1,204 more", phrase.List(slices.Repeat([]string{"a"}, 1206), 2))
}
