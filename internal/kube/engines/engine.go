// Package engines describes databases and runtimes whose memory is governed by a setting, such as a buffer pool or a heap: how to
// recognize one, where the setting is, and what shows that it has run out. A description is a YAML file, see docs/reference/formats.md. No
// code knows the name of an engine.
package engines

import (
	"cmp"
	"embed"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

//go:embed descriptions/*.yaml
var descriptions embed.FS

// Engine describes one database or runtime, as read from its YAML file.
type Engine struct {
	Name string
	// SettingQueries and RefusalQueries are PromQL, for the setting in bytes and for counters of requests that were refused.
	SettingQueries, RefusalQueries []string
	// FilledQueries are PromQL for how much of the setting the engine has filled, in bytes.
	FilledQueries []string
	// Shared says that the setting is for shared memory, so the engine needs all its private memory in addition.
	Shared bool
	// InProcess says that the metrics for those queries come from the engine's own container, and not from an exporter beside it.
	InProcess bool
	// ExitCode is that of an engine that has run out of memory, or 0.
	ExitCode int32

	setting                     string    // what messages call the setting
	programs, images, variables []string  // the commands, images and environment variables that identify it
	overridingVariables         []string  // variables that win over the command line, such as _JAVA_OPTIONS
	options                     []*option // the flags, variables and keys in files that give the setting
	isRuntime                   bool      // the setting is a heap for other programs, as with the JVM
	runsOn                      string    // the name of the runtime that it runs on, or ""
	runtime                     *Engine   // the one that runsOn names
	unit, overheadBytes         int64     // the bytes that a bare number counts; the fixed memory needed beside the setting
	defaultMax                  int64     // the most bytes that defaultShare comes to, or 0
	decimalUnits                []string  // the suffixes that are powers of 1000
	defaultShare, overheadShare float64   // the default, as a share of the limit; the overhead, as a share of the setting
	reloads                     reloads
	exitOption                  string   // the option without which ExitCode does not apply, or ""
	exitMessages                []string // texts in a termination message that show a lack of memory
}

// reloads says when a running engine takes another value of its setting.
type reloads string

const (
	never     reloads = "never"      // only at its start
	onCommand reloads = "on-command" // when it is told to
	withLimit reloads = "with-limit" // by itself, whenever its memory limit changes
)

// Set is a list of descriptions. Of several that match a container equally well, the first counts.
type Set []*Engine

// BuiltIn returns the descriptions that come with Tidemark.
var BuiltIn = sync.OnceValue(func() Set {
	set, err := Load(nil)
	if err != nil {
		panic(err)
	}
	return set
})

// Load returns the descriptions in some files, followed by the built-in ones. A file replaces the built-in description of the same name.
func Load(files []string) (Set, error) {
	var set Set
	for _, file := range files {
		data, err := yamlfile.ReadFile(file)
		if err != nil {
			return nil, err
		}
		engine, err := Parse(file, data)
		if err != nil {
			return nil, err
		}
		if set.find(engine.Name) != nil {
			return nil, fmt.Errorf("%s: an earlier file describes %q too: give each engine its own name", file, engine.Name)
		}
		set = append(set, engine)
	}
	builtIn, _ := fs.Glob(descriptions, "descriptions/*.yaml") // fails only for a malformed pattern
	for _, file := range builtIn {
		data, _ := descriptions.ReadFile(file)
		engine, err := Parse(file, data)
		if err != nil {
			return nil, err
		}
		if set.find(engine.Name) == nil {
			set = append(set, engine)
		}
	}
	for i, e := range set {
		if runtime := set.find(e.runsOn); runtime != nil && runtime.runsOn == "" {
			e.inherit(runtime)
		} else if e.runsOn != "" {
			return nil, fmt.Errorf("%s: runs_on: %q is no engine that runs by itself: write one such as `the JVM`", slices.Concat(files, builtIn)[i], e.runsOn)
		}
	}
	return set, nil
}

// inherit completes an engine that runs on a runtime, such as a database on the JVM, with the values of that runtime's description.
func (e *Engine) inherit(runtime *Engine) {
	e.runtime, e.setting, e.reloads = runtime, cmp.Or(e.setting, runtime.setting), runtime.reloads
	e.exitMessages = slices.Concat(e.exitMessages, runtime.exitMessages)
	if e.ExitCode == 0 {
		e.ExitCode, e.exitOption = runtime.ExitCode, runtime.exitOption
	}
	if e.overheadShare == 0 && e.overheadBytes == 0 {
		e.overheadShare, e.overheadBytes = runtime.overheadShare, runtime.overheadBytes
	}
}

func (s Set) find(name string) *Engine {
	if i := slices.IndexFunc(s, func(e *Engine) bool { return strings.EqualFold(e.Name, name) }); i >= 0 {
		return s[i]
	}
	return nil
}

// nameOf returns what messages call the setting if it is given by an option, which may be nil. The first option of a description is the
// usual way to give the setting, so it goes by the setting's name: innodb_buffer_pool_size for --innodb-buffer-pool-size. Any other option
// goes by its own name. So does a first option that gives a share of the limit, or whose engine runs on a runtime.
func (e *Engine) nameOf(o *option) string {
	if o == nil || o == o.engine.options[0] && !o.isShare && o.engine.runsOn == "" {
		return e.setting
	}
	return o.name
}

// IsNamed reports whether a container has a name that the engine's programs or images have.
func (e *Engine) IsNamed(container string) bool {
	return slices.Contains(e.programs, container) || slices.Contains(e.images, container)
}

// Reported returns the setting that the engine itself reports under a memory limit.
func (e *Engine) Reported(bytes, limit int64) recommender.Setting {
	s := e.newSetting(e.setting, bytes, limit)
	s.FromEngine = true
	if e.reloads == withLimit {
		s.Mode = recommender.SettingFollows
	}
	return s
}

// newSetting returns a setting of some bytes under a memory limit. Its FloorBytes is the least memory that the container needs: the setting
// plus the engine's overhead. An implausible amount leaves all amounts at 0.
func (e *Engine) newSetting(name string, bytes, limit int64) recommender.Setting {
	s := recommender.Setting{Engine: e.Name, Name: name, LimitBytes: limit, ReadAtStart: e.reloads == never}
	if isPlausible(bytes) { // engines say "no maximum" with 0, or with the largest number
		s.Bytes, s.FloorBytes = bytes, min(recommender.WithHeadroom(bytes, e.overheadShare)+e.overheadBytes, size.MaxMemoryBytes)
		s.BaseBytes, s.Heap = e.overheadBytes, e.isRuntime || e.runtime != nil && e.runtime.isRuntime
	}
	return s
}

func isPlausible(bytes int64) bool { return bytes >= 1<<20 && bytes <= size.MaxMemoryBytes }

// Parse reads a description. The error lists all problems, each with the name of the file and a position.
func Parse(file string, data []byte) (*Engine, error) {
	r := yamlfile.NewReader(file)
	top, ok := r.Document(data)
	if !ok {
		return nil, r.Err()
	}
	e := &Engine{unit: 1, reloads: onCommand}
	// A description has four lists of options:
	//   - options give the setting as an amount, as -Xmx does.
	//   - short ones do the same, but other programs have them too, so they do not show which engine a container runs.
	//   - shares give the setting as a share of the memory limit, as -XX:MaxRAMPercentage does.
	//   - maximums give the most bytes that such a share may come to.
	var options, short, shares, maximums words
	if !top.IsNull() {
		r.Read(top, e.fields(&options, &short, &shares, &maximums))
	}
	for _, name := range slices.Concat(options, short, shares, maximums) {
		o := &option{engine: e, name: name, key: keyOf(name), isShare: slices.Contains(shares, name), isMaximum: slices.Contains(maximums, name)}
		o.table = o.key[:max(0, strings.LastIndex(o.key, "."))] // For a.b.c, that is the TOML table a.b.
		o.identifies = !o.isMaximum && !slices.Contains(short, name)
		e.options = append(e.options, o)
	}
	switch {
	case r.Failures() > 0: // The checks below would only repeat a problem with a field.
	case e.Name == "" || e.setting == "" && e.runsOn == "":
		r.Failf(top, "name or setting is missing: write both, such as `name: Redis` and `setting: maxmemory`")
	case len(e.programs)+len(e.images)+len(e.variables)+len(options)+len(shares)+len(e.SettingQueries)+len(e.RefusalQueries) == 0:
		r.Failf(top, "nothing identifies the engine: write programs, images, variables, options or series")
	case e.defaultMax > 0 && e.defaultShare == 0:
		r.Failf(top, "default_max bounds nothing: write a default_share, or remove it")
	}
	if err := r.Err(); err != nil {
		return nil, err
	}
	return e, nil
}

func (e *Engine) fields(options, short, shares, maximums *words) yamlfile.Fields {
	return yamlfile.Fields{
		{Name: "name", To: (*line)(&e.Name)},
		{Name: "programs", To: (*words)(&e.programs)},
		{Name: "images", To: (*words)(&e.images)},
		{Name: "variables", To: (*words)(&e.variables)},
		{Name: "runtime", To: (*yamlfile.Bool)(&e.isRuntime)},
		{Name: "runs_on", To: (*line)(&e.runsOn)},
		{Name: "setting", To: (*line)(&e.setting)},
		{Name: "options", To: options},
		{Name: "short_options", To: short},
		{Name: "share_options", To: shares},
		{Name: "share_max_options", To: maximums},
		{Name: "overriding_variables", To: (*words)(&e.overridingVariables)},
		{Name: "unit", To: (*amount)(&e.unit)},
		{Name: "decimal_units", To: (*words)(&e.decimalUnits)},
		{Name: "default_share", To: (*yamlfile.Percent)(&e.defaultShare)},
		{Name: "default_max", To: (*amount)(&e.defaultMax)},
		{Name: "shared", To: (*yamlfile.Bool)(&e.Shared)},
		{Name: "reloads", To: &e.reloads},
		{Name: "overhead", To: yamlfile.Fields{{Name: "share", To: (*yamlfile.Percent)(&e.overheadShare)}, {Name: "plus", To: (*amount)(&e.overheadBytes)}}},
		{Name: "exit", To: yamlfile.Fields{
			{Name: "code", To: (*exitCode)(&e.ExitCode)}, {Name: "option", To: (*line)(&e.exitOption)}, {Name: "messages", To: (*texts)(&e.exitMessages)},
		}},
		{Name: "series", To: yamlfile.Fields{
			{Name: "in_process", To: (*yamlfile.Bool)(&e.InProcess)},
			{Name: "setting", To: (*texts)(&e.SettingQueries)},
			{Name: "filled", To: (*texts)(&e.FilledQueries)},
			{Name: "refusals", To: (*texts)(&e.RefusalQueries)},
		}},
	}
}

// line is a short text for people.
type line string

func (l *line) UnmarshalText(text []byte) error {
	if len(text) > 100 || strings.ContainsFunc(string(text), unicode.IsControl) {
		return fmt.Errorf("%.40q is not one line of at most 100 bytes", text)
	}
	*l = line(text)
	return nil
}

// texts is a list of texts, or a single one.
type texts []string

func (t *texts) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	for _, item := range r.Items(n) {
		var text string
		r.Read(item, &text)
		text = strings.Join(strings.Fields(text), " ") // pasted text may have non-breaking spaces
		if text == "" {
			r.Failf(item, "is empty: write a text, or remove it")
		}
		*t = append(*t, text)
	}
}

// words are texts that are compared with the words of a command.
type words texts

func (w *words) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	(*texts)(w).ReadYAML(r, n)
	for _, word := range *w {
		if word != "" && (strings.ContainsFunc(word, isSeparator) || keyOf(word) == "") {
			r.Failf(n, "%.40q is not one word: write a list, such as [redis-server, valkey-server]", word)
		}
	}
}

type amount int64

func (a *amount) UnmarshalText(text []byte) error {
	bytes, ok := parseAmount(string(text), 1, nil)
	if !ok || bytes < 1 || bytes > size.MaxMemoryBytes {
		return fmt.Errorf("%.40q is no amount of memory: write one such as 8Ki or 32Mi", text)
	}
	*a = amount(bytes)
	return nil
}

type exitCode int32

func (c *exitCode) UnmarshalText(text []byte) error {
	code, err := strconv.ParseUint(string(text), 10, 8)
	if err != nil || code == 0 {
		return fmt.Errorf("%.40q is no exit code of a failure: write a number from 1 to 255", text)
	}
	*c = exitCode(code)
	return nil
}

func (r *reloads) UnmarshalText(text []byte) error {
	known := []string{string(never), string(onCommand), string(withLimit)}
	if !slices.Contains(known, string(text)) {
		return fmt.Errorf("%.40q is unknown: %s", text, yamlfile.Suggest(string(text), known))
	}
	*r = reloads(text)
	return nil
}
