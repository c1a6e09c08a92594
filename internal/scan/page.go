package scan

import (
	"bufio"
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"fmt"
	"html/template"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/export/manifest"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/scan/chart"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file prints the report of a scan as one HTML page, with a chart and a snippet of the manifest for each service. A service is one
// container of a workload.

// `make console` builds the style and the script from console/src/report.
var (
	//go:embed page/page.html
	pageTemplate string
	//go:embed page/report.css
	pageStyle string
	//go:embed page/report.js
	pageScript string
)

// historyReader has the usage that charts show. *clickhouse.DB implements it.
type historyReader interface {
	Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error)
	// Recycle lets the next call of Histories reuse the memory of these histories.
	Recycle(histories map[string]*model.History)
}

// pageRow is a service with what the page shows when it is opened.
type pageRow struct {
	*serviceRow
	Charts           []chart.Chart
	Reasons, Caution []string // Caution has a sentence for each limit that falls by more than half
	Snippet          string   // the YAML that applies the recommended size; empty if nothing changes
}

// PrintPage prints one HTML file that needs no other. Call it within Input.Run, because the charts need the scan's temporary database.
func (r *Report) PrintPage(ctx context.Context, out io.Writer) error {
	var recommendations []*tidemarkv1.Recommendation
	for _, row := range r.Rows {
		recommendations = append(recommendations, row.GetRecommendation())
	}
	rows, rowByService := make([]pageRow, len(r.Rows)), map[string]int{}
	for i, entry := range manifest.NewEntries(recommendations) {
		row, err := newPageRow(r.Rows[i], entry)
		if err != nil {
			return err
		}
		rows[i], rowByService[entry.GetService()] = row, i
	}
	if err := r.addCharts(ctx, rows, rowByService); err != nil {
		return err
	}
	// The page's Content-Security-Policy allows only the script with this hash.
	hash := sha256.Sum256([]byte(pageScript))
	functions := template.FuncMap{"printable": printable.Text, "spaced": spaced, "pieces": pieces}
	buffered := bufio.NewWriter(out)
	err := template.Must(template.New("").Funcs(functions).Parse(pageTemplate)).Execute(buffered, map[string]any{
		"Report": r, "Rows": rows, "Places": rowByService, "Style": template.CSS(pageStyle), "Script": template.JS(pageScript),
		"ScriptHash": base64.StdEncoding.EncodeToString(hash[:]),
	})
	if err != nil {
		return err
	}
	return buffered.Flush()
}

// spaced lets a change such as "4→2" break before its arrow.
func spaced(change any) string { return strings.ReplaceAll(fmt.Sprint(change), "→", " →\u00a0") }

// piece is a part of a sentence.
type piece struct {
	Text   string
	IsCode bool
}

// pieces splits a sentence at its backticks.
func pieces(sentence string) (all []piece) {
	for i, text := range strings.Split(printable.Text(sentence), "`") {
		all = append(all, piece{text, i%2 == 1})
	}
	return all
}

func newPageRow(service *serviceRow, entry manifest.Entry) (pageRow, error) {
	row := pageRow{serviceRow: service, Caution: entry.DeepCuts()}
	for _, why := range entry.GetReasons() {
		row.Reasons = append(row.Reasons, printable.Text(why.GetMessage()))
	}
	if entry.Change() == 0 {
		return row, nil
	}
	// Show a Kustomize patch. If none can be made for this service, show the values for a Helm chart.
	documents, leftOut := manifest.Kustomize{}.Patches([]manifest.Entry{entry})
	if len(leftOut) > 0 {
		documents = manifest.Values([]manifest.Entry{entry})
	}
	var snippet strings.Builder
	err := manifest.Print(&snippet, []manifest.Document{{Object: documents[0].Object}})
	row.Snippet = snippet.String()
	return row, err
}

// addCharts reads the usage of each service, and draws its charts. It reads batches of neighbouring names, as the server does, so that only
// one batch of usage is in memory at a time.
func (r *Report) addCharts(ctx context.Context, rows []pageRow, rowByService map[string]int) error {
	for names := range slices.Chunk(slices.Sorted(maps.Keys(rowByService)), servicesAtOnce) {
		histories, err := r.tables.Histories(ctx, names, time.Now())
		if err != nil {
			return fmt.Errorf("read the usage for the charts: %w", err)
		}
		for name, h := range histories {
			row := &rows[rowByService[name]]
			row.Charts = []chart.Chart{chart.New(size.CPU, &h.History, row.GetRecommendation()), chart.New(size.Memory, &h.History, row.GetRecommendation())}
		}
		r.tables.Recycle(histories)
	}
	return nil
}
