package labelname_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestReleasesAreReadWholeOrNotAtAll(t *testing.T) {
	for text, want := range map[string]string{
		"":                        "",
		"v1.2.0, v1.3.0=1048576":  "v1.2.0,v1.3.0=1048576",
		"a,a,b=much":              "a,b",
		"a~400,b=100^200":         "a~400,b=100~0^200",
		"a,,b":                    "",
		"a,\x1b[2J":               "",
		strings.Repeat("a", 64):   "",
		"a,b,c,d,e,f,g,h,i,j=100": "c,d,e,f,g,h,i,j=100",
	} {
		require.Equal(t, want, labelname.FormatReleases(labelname.ParseReleases(text)), text)
	}
}

func FuzzReleases(f *testing.F) {
	f.Add("5d4f8,7c9b6=1073741824")
	f.Fuzz(func(t *testing.T, text string) {
		releases := labelname.ParseReleases(text)
		require.Equal(t, releases, labelname.ParseReleases(labelname.FormatReleases(releases)))
	})
}
