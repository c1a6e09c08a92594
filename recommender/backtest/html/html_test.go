package html_test

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/backtest/html"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// render replays services with the names given and makes a page of that.
func render(t *testing.T, days int, names ...string) string {
	t.Helper()
	source := func(yield func(*backtest.Service, error) bool) {
		for _, name := range names {
			service := &backtest.Service{Name: name, Limits: size.Limits{Known: true, MemoryBytes: 16 << 30}}
			for i := range days * 288 {
				wave := 1 + math.Sin(float64(i)/46)
				service.Samples = append(service.Samples, backtest.Sample{
					Time: 1_772_452_800 + int64(i)*300, Seconds: 300, CPUMillis: 1000 * wave, MemoryBytes: 4e9 * wave, CPUKnown: true, MemoryKnown: true,
				})
			}
			if !yield(service, nil) {
				return
			}
		}
	}
	everything := func(*backtest.Service) *recommender.Policy { return &recommender.Policy{} }
	contenders := []backtest.Contender{backtest.Window(names[0], 3*time.Hour, everything), backtest.Static("static", everything)}
	results, err := backtest.Run(t.Context(), "test", source, contenders, nil)
	require.NoError(t, err)
	page, err := html.Render(time.Unix(1_772_452_800, 0), []html.Recording{{Name: names[0], Results: results}})
	require.NoError(t, err)
	return string(page)
}

func TestNamesAreTakenForText(t *testing.T) {
	hostile := []string{
		`</script><script>alert(1)</script>`, `"><img src=x onerror=alert(1)>`, `<!--<script>`, `{{.}}`, `'-alert(1)-'`, "\u2028", `tenant/ö&amp;`,
	}
	page := render(t, 2, hostile...)
	require.Equal(t, 3, strings.Count(page, "<script"), "the data, the library and ours")
	require.NotContains(t, page, "<img")
	require.NotContains(t, page, "<!--")

	_, rest, _ := strings.Cut(page, `<script type="application/json" id="data">`)
	content, _, _ := strings.Cut(rest, "</script>")
	var data struct {
		Recordings []struct {
			Name  string
			Worst [][]struct{ Service string }
		}
	}
	require.NoError(t, json.Unmarshal([]byte(content), &data))
	require.Equal(t, hostile[0], data.Recordings[0].Name)
	var shown []string
	for _, service := range data.Recordings[0].Worst[0] {
		shown = append(shown, service.Service)
	}
	require.ElementsMatch(t, hostile, shown)
}

func TestPageStaysSmall(t *testing.T) {
	require.Less(t, len(render(t, 90, "prod/a", "prod/b")), 1<<20)
}

func TestOnlyExistingLimitsAreCharted(t *testing.T) {
	page := render(t, 2, "prod/a")
	require.Regexp(t, `"memory":\{[^}]*"limit":\[16,`, page)
	require.NotRegexp(t, `"cpu":\{[^}]*"limit"`, page)
}
