package engines_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/testenv"
)

// largeInput is a pod with Redis and a text as large as Kubernetes allows.
type largeInput struct {
	name string
	mib  int64 // the setting, or 0 for unknown
	add  func(p *pod, c *corev1.Container)
}

const (
	largestConfigMap = 1 << 20
	largestPod       = 3 << 19
	longestArgument  = 128 << 10
	redisSetting     = "maxmemory 512mb\n"
)

func fill(text string, size int) string { return strings.Repeat(text, size/len(text)) }

func numbered[T any](count int, item func(number string) T) (items []T) {
	for i := range count {
		items = append(items, item(fmt.Sprint(i)))
	}
	return items
}

func (input largeInput) pod() *pod {
	p := &pod{ConfigMaps: map[string]map[string]string{"c": {"redis.conf": redisSetting}}}
	p.Volumes = []corev1.Volume{configMapVolume("v")}
	c := corev1.Container{Image: "redis", VolumeMounts: []corev1.VolumeMount{{Name: "v"}}}
	input.add(p, &c)
	p.Containers = append([]corev1.Container{c}, p.Containers...)
	return p
}

func configMapVolume(name string, items ...corev1.KeyToPath) corev1.Volume {
	source := &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "c"}, Items: items}
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{ConfigMap: source}}
}

// largeTexts returns each hostile text in each place: as one file, as many files, as a command and as many variables.
func largeTexts() (inputs []largeInput) {
	const table = "[storage.block-cache]\n"
	for _, text := range []struct{ name, start, repeated string }{
		{"open comments", "", "<!-- #\n"},
		{"closed comments", "", "<!---->"},
		{"spaces", "", " "},
		{"words", "", "a "},
		{"the setting", "", redisSetting},
		{"short options", "", "-m:1"},
		{"long values", "", "-m=$a$a$a$a"},
		{"hints", "", "heap"},
		{"hints without values", "", "heap x"},
		{"references", "", "$a"},
		{"open references", "", "$("},
		{"digits", "-Xmx", "9"},
		{"nested tables", table + "a = [\n", "{" + strings.Repeat("a.", 140) + "a = [\n"},
		{"arrays of tables", table, "[[a]]\nb=1\nc=1\nd=1\ne=1\nf=1\ng=1\nh=1\n"},
		{"dotted keys", table, "[[a.a.a.a.a.a]]\nb.b.b.b.b.b=1\n"},
	} {
		of := func(size int) string { return text.start + fill(text.repeated, size) }
		inputs = append(inputs,
			largeInput{text.name + " in a file", 512, func(p *pod, _ *corev1.Container) { p.ConfigMaps["c"]["large"] = of(largestConfigMap) }},
			largeInput{text.name + " in files", 512, func(p *pod, _ *corev1.Container) {
				for i := range 17 {
					p.ConfigMaps["c"][fmt.Sprint(i)] = of(60_000)
				}
			}},
			largeInput{text.name + " in a command", 512, func(_ *pod, c *corev1.Container) { c.Args = []string{"redis-server", of(longestArgument)} }},
			largeInput{text.name + " in too long a command", 0, func(_ *pod, c *corev1.Container) { c.Args = []string{"redis-server", of(largestPod)} }},
			largeInput{text.name + " in variables", 512, func(_ *pod, c *corev1.Container) {
				c.Env = numbered(12, func(n string) corev1.EnvVar { return corev1.EnvVar{Name: "V" + n, Value: of(15_000)} })
			}},
			largeInput{text.name + " in too many variables", 0, func(_ *pod, c *corev1.Container) {
				c.Env = numbered(100, func(n string) corev1.EnvVar { return corev1.EnvVar{Name: "V" + n, Value: of(15_000)} })
			}},
		)
	}
	return inputs
}

var largeSpecs = []largeInput{
	{"many values", 0, func(p *pod, _ *corev1.Container) {
		p.ConfigMaps["c"]["large"] = strings.Join(numbered(50_000, func(n string) string { return "maxmemory " + n + "mb" }), "\n")
	}},
	{"many keys", 512, func(p *pod, _ *corev1.Container) {
		for i := range 100_000 {
			p.ConfigMaps["c"][fmt.Sprint("k", i)] = "x"
		}
	}},
	{"many amounts", 0, func(p *pod, _ *corev1.Container) {
		for i := range 100_000 {
			p.ConfigMaps["c"][fmt.Sprint("k", i)] = "1"
		}
	}},
	{"many variables", 0, func(_ *pod, c *corev1.Container) {
		c.Env = numbered(60_000, func(n string) corev1.EnvVar { return corev1.EnvVar{Name: "V" + n, Value: "1"} })
	}},
	{"doubling variables", 0, func(_ *pod, c *corev1.Container) {
		c.Env = numbered(60_000, func(string) corev1.EnvVar { return corev1.EnvVar{Name: "A", Value: "x$(A)$(A)"} })
	}},
	{"copies of a variable", 0, func(_ *pod, c *corev1.Container) {
		c.Env = numbered(60_000, func(n string) corev1.EnvVar { return corev1.EnvVar{Name: "V" + n, Value: "$(V0)"} })
		c.Env[0].Value = fill("x", 60_000)
	}},
	{"many references", 0, func(p *pod, c *corev1.Container) {
		for i := range 1000 {
			p.ConfigMaps["c"][fmt.Sprint("k", i)] = "1"
		}
		from := corev1.EnvFromSource{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "c"}}}
		c.EnvFrom = numbered(1900, func(string) corev1.EnvFromSource { return from })
	}},
	{"mounts and volumes", 512, func(p *pod, c *corev1.Container) {
		p.Volumes = append(p.Volumes, numbered(40_000, func(n string) corev1.Volume { return corev1.Volume{Name: n} })...)
		c.VolumeMounts = append(c.VolumeMounts, numbered(40_000, func(n string) corev1.VolumeMount { return corev1.VolumeMount{Name: n} })...)
	}},
	{"mounts and keys", 0, func(p *pod, c *corev1.Container) {
		items := numbered(40_000, func(n string) corev1.KeyToPath { return corev1.KeyToPath{Key: n, Path: n} })
		p.Volumes = []corev1.Volume{configMapVolume("v", items...)}
		c.VolumeMounts = numbered(40_000, func(n string) corev1.VolumeMount { return corev1.VolumeMount{Name: "v", MountPath: n} })
	}},
	{"containers and init containers", 0, func(p *pod, c *corev1.Container) {
		shared := corev1.Container{VolumeMounts: []corev1.VolumeMount{{Name: "shared"}}}
		p.Containers = numbered(5000, func(string) corev1.Container { return shared })
		p.InitContainers = numbered(5000, func(string) corev1.Container { return shared })
		p.InitContainers[0].Args = []string{fill("echo ", 500_000)}
		c.VolumeMounts = append(c.VolumeMounts, shared.VolumeMounts...)
	}},
}

// Allocations stand in for time, which depends on the machine. Any reader that is not linear takes minutes or gigabytes here.
func TestLargestInputsAreReadOrUnknown(t *testing.T) {
	testenv.Slow(t)
	set := engines.BuiltIn()
	for _, input := range append(largeTexts(), largeSpecs...) {
		p := input.pod()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		spec := p.match(set)
		runtime.ReadMemStats(&after)
		require.NotNil(t, spec, input.name)
		assert.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(400<<20), input.name)
		if spec.Name() == "Redis" { // Some texts show another engine, whose setting is unknown.
			assert.Equal(t, input.mib, spec.Setting(1<<30).Bytes>>20, input.name)
		} else {
			assert.Zero(t, spec.Setting(1<<30).Bytes, input.name)
		}
	}
}

func BenchmarkLargestInputs(b *testing.B) {
	set := engines.BuiltIn()
	for _, input := range append(largeTexts(), largeSpecs...) {
		b.Run(input.name, func(b *testing.B) {
			p := input.pod()
			b.ReportAllocs()
			for b.Loop() {
				p.match(set)
			}
		})
	}
}
