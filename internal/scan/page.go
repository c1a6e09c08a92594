package scan

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"fmt"
	"html/template"
	"io"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/export/manifest"
	"github.com/tidemark-project/tidemark/internal/printable"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/chart"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// `make console` builds the style and the script from console/src/report.
var (
	//go:embed page/page.html
	pageTemplate string
	//go:embed page/report.css
	pageStyle string
	//go:embed page/report.js
	pageScript string
)

// pageRow is a service with what the page shows when it is opened.
type pageRow struct {
	*serviceRow
	Charts           []chart.Chart
	Reasons, Caution []string
	Snippet          string
}

// PrintPage prints one HTML file that needs no other.
func (r *Report) PrintPage(ctx context.Context, out io.Writer, client tidemarkv1.HistoryServiceClient) error {
	var recommendations []*tidemarkv1.Recommendation
	for _, row := range r.Rows {
		recommendations = append(recommendations, row.GetRecommendation())
	}
	rows := make([]pageRow, len(r.Rows))
	readers, ctx := errgroup.WithContext(ctx)
	readers.SetLimit(2)
	for i, entry := range manifest.NewEntries(recommendations) {
		readers.Go(func() (err error) {
			rows[i], err = newPageRow(ctx, client, r.Rows[i], entry)
			return err
		})
	}
	if err := readers.Wait(); err != nil {
		return err
	}
	hash := sha256.Sum256([]byte(pageScript))
	spaced := func(change any) string { return strings.ReplaceAll(fmt.Sprint(change), "→", " →\u00a0") }
	functions := template.FuncMap{"printable": printable.Text, "spaced": spaced}
	return template.Must(template.New("").Funcs(functions).Parse(pageTemplate)).Execute(out, map[string]any{
		"Report": r, "Rows": rows, "Style": template.CSS(pageStyle), "Script": template.JS(pageScript),
		"ScriptHash": base64.StdEncoding.EncodeToString(hash[:]),
	})
}

func newPageRow(ctx context.Context, client tidemarkv1.HistoryServiceClient, service *serviceRow, entry manifest.Entry) (pageRow, error) {
	row := pageRow{serviceRow: service, Caution: entry.DeepCuts()}
	history, err := client.GetHistory(ctx, &tidemarkv1.GetHistoryRequest{Service: entry.GetService(), MaxPoints: chart.Points})
	if err != nil {
		return row, fmt.Errorf("read the usage of %s: %w", service.Name, err)
	}
	for _, resource := range []size.Resource{size.CPU, size.Memory} {
		row.Charts = append(row.Charts, chart.New(resource, history, entry.Recommendation, func(amount int64) string { return report.FormatAmount(resource, amount) }))
	}
	for _, why := range entry.GetReasons() {
		row.Reasons = append(row.Reasons, printable.Text(why.GetMessage()))
	}
	if entry.Change() == 0 {
		return row, nil
	}
	documents, leftOut := manifest.Kustomize{}.Patches([]manifest.Entry{entry})
	if len(leftOut) > 0 {
		documents = manifest.Values([]manifest.Entry{entry})
	}
	var snippet strings.Builder
	err = manifest.Print(&snippet, []manifest.Document{{Object: documents[0].Object}})
	row.Snippet = snippet.String()
	return row, err
}
