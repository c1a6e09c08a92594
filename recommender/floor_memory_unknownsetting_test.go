package recommender_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
)

func TestMemoryLimitStaysWhileTheSettingIsUnknown(t *testing.T) {
	type (
		setting = recommender.Setting
		changes = []func(*container)
	)
	annotated := func(text string) func(*container) { return func(c *container) { c.Pods.StatedSetting = text } }
	byPolicy := func(text string) func(*container) {
		return func(c *container) { require.NoError(t, c.policy.MemorySetting.Set(text)) }
	}
	reports := func(s setting) func(*container) { return func(c *container) { c.report(s) } }
	byDefault := func(c *container) { c.Pods.SettingIsDefault = true; c.report(setting{Bytes: 2 * gib, Mode: "follows"}) }
	stateless := func(c *container) { c.Pods.Stateful = false }
	sidecar := func(c *container) { c.policy.ForSidecar = true }
	for name, test := range map[string]struct {
		changes changes
		want    int64
		says    string
	}{
		"data":                        {nil, 8192, "the annotation tidemark.dev/memory-setting"},
		"neither data nor an engine":  {changes{stateless}, 1216, ""},
		"signs of an engine":          {changes{stateless, func(c *container) { c.Pods.Engine = "TiKV" }}, 8192, "signs of TiKV"},
		"an engine without its value": {changes{stateless, reports(setting{Engine: "Redis"})}, 8192, "`maxmemory` is unknown"},
		"an unknown share":            {changes{reports(setting{Mode: "follows"})}, 8192, "SETTING_UNKNOWN"},
		"outside Kubernetes":          {changes{func(c *container) { c.Pods.Known = false }}, 1216, ""},
		"the engine has no maximum":   {changes{reports(setting{FromEngine: true})}, 1216, ""},
		"its spec says so":            {changes{reports(setting{Mode: "fixed"})}, 1216, ""},
		"a limit that stays":          {changes{func(c *container) { c.Limits.MemoryBytes *= 2 }}, 1216, ""},
		"a sidecar of a database":     {changes{sidecar, annotated("4Gi")}, 1216, ""},
		"a sidecar with an engine":    {changes{sidecar, func(c *container) { c.Pods.Engine = "Redis" }}, 8192, "until its policy has memory_setting"},

		"none":                     {changes{annotated("none")}, 1216, ""},
		"an amount":                {changes{annotated("2Gi")}, 2560, "is 2 GiB"},
		"a share":                  {changes{annotated("25 %")}, 4096, "25 % of the limit"},
		"by policy":                {changes{byPolicy("3Gi")}, 3840, ""},
		"the annotation wins":      {changes{byPolicy("3Gi"), annotated("2Gi")}, 2560, ""},
		"a mistake":                {changes{stateless, byPolicy("none"), annotated("2GB")}, 8192, `"2GB" is no memory setting`},
		"a number without unit":    {changes{annotated("2048")}, 8192, "write none, an amount such as 2Gi"},
		"none hides nothing":       {changes{byPolicy("none"), reports(setting{Bytes: 4 * gib})}, 5120, ""},
		"an outdated amount":       {changes{annotated("2Gi"), reports(setting{Bytes: 4 * gib})}, 5120, ""},
		"it replaces a default":    {changes{annotated("1Gi"), byDefault}, 1280, ""},
		"so does none":             {changes{annotated("none"), byDefault}, 1216, ""},
		"but not that of a policy": {changes{byPolicy("none"), byDefault}, 4096, ""},
		"a share hides no amount":  {changes{byPolicy("50%"), reports(setting{Bytes: 3 * gib})}, 3840, ""},
		"nor an amount a share":    {changes{annotated("1Gi"), reports(setting{Bytes: 2 * gib, Mode: "follows"})}, 4096, ""},
		"the engine knows it all":  {changes{annotated("4Gi"), reports(setting{Bytes: 2 * gib, FromEngine: true})}, 2560, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDatabase(8192, 1024, 0)
			c.Pods.StatedSetting = ""
			for _, change := range test.changes {
				change(c)
			}
			d := c.decide()
			require.Equal(t, test.want, d.Target.MemoryBytes/mib, "%+v", d)
			require.Contains(t, reasons(d), test.says)
			require.Equal(t, name == "a share", d.NeedsRestart)
			if test.want == 8192 {
				require.EqualValues(t, 1216, d.Provisional.MemoryBytes/mib, "reports show what could be saved")
				c.kill()
				require.Greater(t, c.apply(), test.want, "a rescue does not wait for the setting")
			}
		})
	}
}

func FuzzStatedSetting(f *testing.F) {
	for _, text := range []string{"none", "auto", "2Gi", "12.5%", "NaN%", "1e3%"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var stated, again recommender.StatedSetting
		if stated.Set(text) == nil {
			require.NoError(t, again.Set(stated.String()))
			require.Equal(t, stated.String(), again.String())
		}
	})
}
