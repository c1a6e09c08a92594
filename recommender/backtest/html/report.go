// Package html renders the results of backtests as a page with charts that can be zoomed. The page is one file and loads no
// others. uPlot draws the charts; it lies in the folder uplot with its licence.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package html

import (
	"bytes"
	"embed"
	"fmt"
	"html/template"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender/backtest"
)

// Recording holds the results of replaying one recording of usage, one result for each recommender that is compared.
type Recording struct {
	Name    string
	Results []backtest.Result
}

//go:embed page.gohtml page.css page.js uplot/uPlot.iife.min.js uplot/uPlot.min.css
var files embed.FS

var functions = template.FuncMap{
	"percent": percent, "number": number, "hours": hours, "params": params,
	"amount": func(value float64) string { return fmt.Sprintf("%.0f", value) },
	"rate":   func(value float64) string { return fmt.Sprintf("%.2f", value) },
}

// Render returns the page, dated with the time made. The template escapes names, so they may contain any characters.
func Render(made time.Time, recordings []Recording) ([]byte, error) {
	content, err := template.New("page.gohtml").Funcs(functions).ParseFS(files, "page.gohtml")
	if err != nil {
		return nil, err
	}
	file := func(name string) string {
		text, _ := files.ReadFile(name) // The file is embedded, so reading it cannot fail.
		return string(text)
	}
	var page bytes.Buffer
	err = content.Execute(&page, map[string]any{
		"Made": made.UTC().Format("2006-01-02 15:04 UTC"), "Recordings": recordings, "Data": newData(recordings),
		"Library": template.JS(file("uplot/uPlot.iife.min.js")), "Script": template.JS(file("page.js")),
		"Styles": template.CSS(file("uplot/uPlot.min.css") + file("page.css")),
	})
	return page.Bytes(), err
}

const unknown = "–"

func percent(share *float64) string {
	if share == nil {
		return unknown
	}
	return fmt.Sprintf("%.1f %%", 100**share)
}

func number(value *float64) string {
	if value == nil {
		return unknown
	}
	return fmt.Sprintf("%.2f", *value)
}

// hours formats the median time from a lasting fall of demand, called a descent, to the scale-down. If there were descents but the median
// is nil, at least half of them led to no scale-down.
func hours(median *float64, descents backtest.Descents) string {
	switch {
	case median != nil:
		return fmt.Sprintf("%.1f h", *median)
	case descents.Number > 0:
		return "never"
	default:
		return unknown
	}
}

func params(of map[string]any) string {
	var listed []string
	for _, name := range slices.Sorted(maps.Keys(of)) {
		listed = append(listed, fmt.Sprintf("%s %v", name, of[name]))
	}
	return strings.Join(listed, ", ")
}
