package main

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestOnlyTestsThatRanOrWereLeftOutOnPurposePass(t *testing.T) {
	event := func(test, rest string) string {
		return fmt.Sprintf(`{"Package": "%s/server", "Test": %q, %s}`+"\n", module, test, rest)
	}
	const skip, pass = `"Action": "skip"`, `"Action": "pass"`
	sources := fstest.MapFS{
		"server/a_test.go": {Data: []byte(`package server
			func TestMain() {}; func Testify() {}; func TestSlow() {}; func TestSkippedEverywhere() {}; func TestFilteredOut() {}
			func TestOfSoak() {}; func TestOfASuiteThatLacksIt() {}; func TestOfKernel() {}; func FuzzParser() {}`)},
		"bench/fleet/a_test.go":            {Data: []byte("package main; func TestOfAModuleThatIsLeftOut() {}")},
		"deploy/image/a_test.go":           {Data: []byte("package main; func TestOfAModuleThatShouldHaveRun() {}")},
		"internal/e2e/node/a_test.go":      {Data: []byte("package node; func TestLeftOut() {}")},
		"internal/e2e/forgotten/a_test.go": {Data: []byte("package forgotten; func TestInNoSuite() {}")},
	}
	results := fstest.MapFS{
		"test/quick.json": {Data: []byte(event("TestSlow", skip) + event("TestSkippedEverywhere", skip) + event("FuzzParser", pass) + event("FuzzParser/seed#0", skip) +
			event("TestOfSoak", `"Action": "attr", "Key": "suite", "Value": "soak"`) +
			event("TestOfASuiteThatLacksIt", `"Action": "attr", "Key": "suite", "Value": "chart"`) +
			event("TestOfKernel", `"Action": "attr", "Key": "unsupported", "Value": "no Landlock"`))},
		"race/race.json": {Data: []byte(event("TestSlow/case", skip) + event("TestSlow", pass) + event("TestSkippedEverywhere", skip))},
	}
	var out strings.Builder
	err := audit(&out, sources, results, []string{"soak", "node", "bench"})
	require.Error(t, err)
	require.Equal(t, []string{
		"deploy/image TestOfAModuleThatShouldHaveRun", "internal/e2e/forgotten TestInNoSuite",
		"server TestFilteredOut", "server TestOfASuiteThatLacksIt", "server TestSkippedEverywhere", "server TestSlow/case",
	}, strings.Split(err.Error(), "\n  ")[1:])
	require.Contains(t, out.String(), "server TestOfKernel: no Landlock")
}
