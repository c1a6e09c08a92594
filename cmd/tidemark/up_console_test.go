package main

import (
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
)

func TestUpPrintsTheRealAddressOfItsConsole(t *testing.T) {
	testenv.Slow(t)
	clickhousetest.Require(t)
	up := startUp(t, t.TempDir(), "--http-listen", "127.0.0.1:0")
	line := regexp.MustCompile("Console: (.+)\n")
	require.Eventually(t, func() bool { return line.MatchString(up.log.String()) }, 3*time.Minute, 20*time.Millisecond)
	response, err := http.Head(line.FindStringSubmatch(up.log.String())[1])
	require.NoError(t, err)
	defer response.Body.Close()
	require.Contains(t, response.Header.Get("Content-Type"), "text/html")
}
