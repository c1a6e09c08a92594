package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
)

// This file reads flags from YAML config files, in which each key is the long name of a flag. kong is the library that parses the command
// line. A flag gets its value from the first of these that has one: the command line, the environment, the file that --config names, the
// default config file, and the flag's default.
//
// There are two phases. Once kong knows the command, load reads both files into config.settings. kong then calls Resolve for each flag of
// that command that is not on the command line.
//
// All commands share the files and the environment, and several commands may have a flag of the same name. So a key is an error only if no
// command has such a flag. A value that suits only another command's flag is ignored (isForOtherCommand).

// One config file serves all commands, and each command ignores the flags that it does not have. Somebody could thus set a client's flag
// such as tls, and believe that it protects a server. So a command that listens on a port warns when it ignores a security flag.
var (
	servingCommands = []string{"server", "up", "clickhouse", "demo"}
	securityFlags   = []string{"token", "tls", "clickhouse-password", "clickhouse-tls", "clickhouse-ca"} // prefixes of flag names
)

// config is a kong.Resolver that takes flags from config files. The command line and the environment come first.
type config struct {
	flags    map[string][]*kong.Flag // of all commands, by name
	settings map[string]setting      // by the flag's name
	warnings []string
}

// setting is the value of a flag in a config file.
type setting struct {
	value any    // a string, or a []any or map[string]any of strings; nil without a value
	where string // file:line:column
}

func defaultConfigFile() string {
	directory, err := os.UserConfigDir()
	if err != nil {
		directory = "/etc" // there is no home directory, as in many containers
	}
	return filepath.Join(directory, "tidemark", "config.yaml")
}

// load reads the default config file, if it exists, and then the one that --config names.
func (c *config) load(ctx *kong.Context) error {
	c.flags, c.settings = map[string][]*kong.Flag{}, map[string]setting{}
	c.addFlags(ctx.Model.Node)
	serves := slices.Contains(servingCommands, ctx.Command())
	// A missing default file is normal. What happens if permission to read it is denied depends on the command:
	//   - A client ignores the file.
	//   - A command that listens on a port (serves) fails, because it must not start without the file's security settings.
	//   - If even Stat fails, it is unknown whether there is a file. Such a command then only warns.
	switch err := c.read(defaultConfigFile()); {
	case serves && errors.Is(err, fs.ErrPermission):
		if _, statErr := os.Stat(defaultConfigFile()); statErr == nil {
			return fmt.Errorf("cannot read the config file, which may have security settings: %w", err)
		}
		c.warnings = append(c.warnings, "the default config file is skipped: "+err.Error()) // as in the home directory of another user
	case err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission):
		return err
	}
	file, _ := ctx.FlagValue(c.flags["config"][0]).(string)
	if file == "" && c.flags["config"][0].Set {
		return errors.New("--config or TIDEMARK_CONFIG is empty: name a file")
	}
	if file != "" {
		if err := c.read(kong.ExpandPath(file)); err != nil {
			return err
		}
	}
	if serves {
		c.checkSecurity(ctx)
	}
	return nil
}

func (c *config) addFlags(command *kong.Node) {
	for _, flag := range command.Flags {
		c.flags[flag.Name] = append(c.flags[flag.Name], flag)
	}
	for _, child := range command.Children {
		c.addFlags(child)
	}
}

func (c *config) read(file string) error {
	content, err := yamlfile.ReadFile(file)
	if err != nil {
		return err
	}
	r := yamlfile.NewReader(file)
	top, ok := r.Document(content)
	if !ok || top.IsNull() {
		return r.Err()
	}
	if top.Kind != yaml.MappingNode {
		r.Failf(top, `write a flag and its value on each line, such as "server: tidemark.example:8433"`)
		return r.Err()
	}
	names := slices.Sorted(maps.Keys(c.flags))
	for _, pair := range r.Pairs(top, "server") {
		name := pair.Key.Value
		_, isSet := c.settings[name]
		switch {
		case c.flags[name] == nil:
			r.FailAt(pair.Key.Place(), "", fmt.Sprintf("no command has a flag --%s: %s", pair.Key.Path, suggestFlag(name, names)))
		case slices.Contains([]string{"config", "help", "version"}, name):
			r.Failf(pair.Key, "has no effect in a config file: give --%s on the command line", name)
		// The second file overrides the first, but not with a key that has no value.
		case !isSet || !pair.Value.IsNull():
			c.settings[name] = setting{
				value: readFlagValue(r, pair.Value, c.flags[name]),
				where: fmt.Sprintf("%s:%d:%d", file, pair.Key.Line, pair.Key.Column),
			}
		}
	}
	return r.Err()
}

func suggestFlag(name string, known []string) string {
	if nearest := yamlfile.Nearest(strings.TrimLeft(strings.TrimPrefix(name, "TIDEMARK_"), "-"), known); nearest != "" {
		return "did you mean " + nearest + "?"
	}
	return "write the long name of a flag from --help, at the top level of the file"
}

// readFlagValue reads the value for the flags that share a name. Numbers stay as they are written, as a password may look like one.
func readFlagValue(r *yamlfile.Reader, n yamlfile.Node, flags []*kong.Flag) any {
	text := func(n yamlfile.Node) (value string) {
		r.Read(n, &value)
		return value
	}
	switch {
	case n.IsNull():
		return nil
	case n.Kind == yaml.SequenceNode && slices.ContainsFunc(flags, (*kong.Flag).IsSlice):
		list := []any{}
		for _, item := range r.Items(n) {
			list = append(list, text(item))
		}
		return list
	case n.Kind == yaml.MappingNode && slices.ContainsFunc(flags, (*kong.Flag).IsMap):
		pairs := map[string]any{}
		for _, pair := range r.Pairs(n, "name") {
			pairs[pair.Key.Value] = text(pair.Value)
		}
		return pairs
	case n.Kind == yaml.MappingNode:
		r.Failf(n, "is a map, but a config file has no sections: write each flag at the top level, and text that begins with { in quotes")
		return nil
	default:
		return text(n)
	}
}

// checkSecurity adds a warning for each security setting that has no effect on the command.
func (c *config) checkSecurity(ctx *kong.Context) {
	for _, name := range slices.Sorted(maps.Keys(c.settings)) {
		// "policy:" without a file gets a warning too, because the server would silently use the built-in policy.
		isEmptyPolicy := name == "policy" && c.settings[name].value == nil
		if !isEmptyPolicy && !slices.ContainsFunc(securityFlags, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
			continue
		}
		switch s := c.settings[name]; {
		case !slices.ContainsFunc(ctx.Flags(), func(flag *kong.Flag) bool { return flag.Name == name }):
			c.warnings = append(c.warnings, fmt.Sprintf("%s: %s is for other commands and does not protect `tidemark %s`: see its --help",
				s.where, name, ctx.Command()))
		case s.value == nil:
			c.warnings = append(c.warnings, fmt.Sprintf("%s: %s has no value and is ignored", s.where, name))
		}
	}
}

// Validate implements kong.Resolver. The files have been checked by then.
func (*config) Validate(*kong.Application) error { return nil }

// Resolve returns the value of a flag that is not on the command line, or nil to leave it to the environment or the default.
func (c *config) Resolve(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
	for _, name := range flag.Envs {
		if value := os.Getenv(name); value != "" {
			// kong applies the environment variable by itself. If its value is meant for another command, override it with the default.
			if flag.HasDefault && c.isForOtherCommand(flag, value) {
				return flag.Default, nil
			}
			return nil, nil
		}
	}
	s := c.settings[flag.Name]
	// A flag has the tag config:"-" if its key means something else to the other commands that share the file.
	if s.value == nil || c.isForOtherCommand(flag, s.value) || flag.Tag.Get("config") == "-" {
		return nil, nil
	}
	// Booleans are spelled as in Tidemark's other YAML files.
	var on yamlfile.Bool
	if flag.IsBool() && on.Set(fmt.Sprint(s.value)) == nil {
		return bool(on), nil
	}
	if err := checkFlagValue(flag, s.value); err != nil {
		return nil, fmt.Errorf("%s: %w", s.where, err)
	}
	return s.value, nil
}

// isForOtherCommand reports whether a value is invalid for this command's flag, but valid for the flag of the same name in another command.
// For example, "output: wide" in a config file is meant for list, and must not make status fail.
func (c *config) isForOtherCommand(flag *kong.Flag, value any) bool {
	accepts := func(flag *kong.Flag) bool { return flag.Enum != "" && checkFlagValue(flag, value) == nil }
	return flag.Enum != "" && !accepts(flag) && slices.ContainsFunc(c.flags[flag.Name], accepts)
}

// checkFlagValue decodes a value without setting the flag. Kong's own error would not say where the value comes from.
func checkFlagValue(flag *kong.Flag, value any) error {
	if _, isList := value.([]any); isList && !flag.IsSlice() {
		return errors.New("is a list: write a single value")
	}
	target := reflect.New(flag.Target.Type()).Elem()
	err := flag.Mapper.Decode(&kong.DecodeContext{Value: flag.Value, Scan: kong.Scan().PushTyped(value, kong.FlagValueToken)}, target)
	if err != nil || flag.Enum == "" {
		return err
	}
	if !flag.IsSlice() {
		// A single value is checked as a list of one.
		target = reflect.ValueOf([]any{target.Interface()})
	}
	for _, item := range target.Seq2() {
		if word := fmt.Sprint(item); !flag.EnumMap()[word] {
			return fmt.Errorf("unknown value %.40q: %s", word, yamlfile.Suggest(word, flag.EnumSlice()))
		}
	}
	return nil
}
