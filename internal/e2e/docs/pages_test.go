package docs_test

import (
	"os"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

// matches returns the first group of every match.
func matches(pattern, text string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}

func anchors(text string) (all []string) {
	for _, heading := range matches(`(?m)^#+ (.*)`, text) {
		all = append(all, regexp.MustCompile(`[^\w-]`).ReplaceAllString(strings.ReplaceAll(strings.ToLower(heading), " ", "-"), ""))
	}
	return all
}

func TestLinksLeadSomewhere(t *testing.T) {
	for _, page := range doctest.Pages(t) {
		for _, link := range matches(`\]\(([^):]+)\)`, doctest.Read(t, page)) {
			file, anchor, _ := strings.Cut(link, "#")
			target := page
			if file != "" {
				target = path.Join(path.Dir(page), file)
			}
			_, err := os.Stat(doctest.Path(target))
			if assert.NoError(t, err, page) && anchor != "" {
				assert.Contains(t, anchors(doctest.Read(t, target)), anchor, "%s: %s", page, link)
			}
		}
	}
}

func TestREADMEListsEveryPage(t *testing.T) {
	listed := matches(`\]\(([^)]+)\)`, doctest.Read(t, "README.md"))
	for _, page := range doctest.Pages(t) {
		if strings.HasPrefix(page, "docs/") && page != "docs/README.md" {
			assert.Contains(t, listed, page)
		}
	}
}

func TestREADMEHasTheFiguresOfTheEvidence(t *testing.T) {
	evidence := strings.Join(strings.Fields(doctest.Read(t, "docs/reference/evidence.md")), " ")
	var measured []string
	for _, pattern := range []string{
		`\| Tidemark \| (\d+) %`,
		`\| VPA \| (\d+) % \|`,
		`\| Tidemark, with its advice \| (\d+) %`,
		`\| VPA, with the same edits \| (\d+) %`,
		`\| Tidemark \|(?:[^|]+\|){3} ([\d.]+), [\d.]+ s \|`,
		`\| VPA \|(?:[^|]+\|){3} ([\d.]+), [\d.]+ s \|`,
		`For 60 workloads, Tidemark takes .*? VPA ([\d.]+) cores`,
		`For 60 workloads, Tidemark takes ([\d.]+) cores`,
		`outside HPAs and DaemonSets\*\* \|[^|]+\| \d+/(\d+) %`,
		`outside HPAs and DaemonSets\*\* \|[^|]+\| (\d+)/`,
		`outside HPAs and DaemonSets\*\* \|(?:[^|]+\|){3} [\d.]+/[\d.]+/([\d.]+) `,
		`outside HPAs and DaemonSets\*\* \|(?:[^|]+\|){3} [\d.]+/([\d.]+)/`,
		"`google2011-jobs` \\| VPA \\|.*?`balanced` \\|[^|]+\\| \\**([\\d.]+) %",
		"`google2011-jobs` \\| VPA \\|.*?VPA at equal time[^|]+\\| \\| ([\\d.]+) %",
		"`google2011-jobs` \\| VPA \\|[^|]+\\| ([\\d.]+) %",
	} {
		found := matches(pattern, evidence)
		require.Len(t, found, 1, pattern)
		measured = append(measured, found[0])
	}
	require.Equal(t, measured, matches(`\*\*(\d[\d.]*) `, doctest.Read(t, "README.md")), "the bold figures, in their order")
}

func TestMakeTargetsExist(t *testing.T) {
	help, err := exec.Command("make", "-C", doctest.Path("."), "help").Output()
	require.NoError(t, err)
	targets := matches(`(?m)^  (\S+)`, string(help))
	for _, page := range doctest.Pages(t) {
		assert.Subset(t, targets, matches("(?:\n    |`|```sh\n)make ([a-z][a-z-]+)", doctest.Read(t, page)), page)
	}
}

func TestChartHasTheAlertsAndEachHasARunbook(t *testing.T) {
	alerts := doctest.Read(t, "examples/prometheus/alerts.yaml")
	doctest.Generated(t, "deploy/helm/tidemark/files/alerts.yaml", alerts)
	require.Equal(t, matches(`alert: (\w+)`, alerts), matches("(?m)^\\| `(Tidemark\\w+)`", doctest.Read(t, "docs/operate/troubleshooting.md")))
}
