// Package npmconfig downloads from the registry that npm would use, with npm's settings but without npm.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package npmconfig

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
)

// Config holds npm's settings. The items of a list are separated by newlines.
type Config map[string]string

// Load reads the environment, the user's .npmrc and the global npmrc, in order of precedence. Like "npm install --global", it
// ignores the working directory.
func Load() (Config, error) {
	c := Config{}
	for _, variable := range os.Environ() {
		const prefix = "npm_config_"
		name, value, _ := strings.Cut(variable, "=")
		if value == "" || len(name) <= len(prefix) || !strings.EqualFold(name[:len(prefix)], prefix) {
			continue
		}
		key := name[len(prefix):]
		// As in npm, npm_config_STRICT_SSL means strict-ssl, and a leading underscore stays. A key such as //host/:_authToken names a
		// registry, and is kept as it is.
		if !strings.HasPrefix(key, "//") {
			key = strings.ToLower(key[:1] + strings.ReplaceAll(key[1:], "_", "-"))
		}
		c[key] = expand(strings.TrimSpace(value))
	}
	if err := c.addDefaults(cmp.Or(c["userconfig"], "~/.npmrc")); err != nil {
		return nil, err
	}
	global := filepath.Join(cmp.Or(c["prefix"], os.Getenv("PREFIX"), nodePrefix()), "etc/npmrc")
	if err := c.addDefaults(cmp.Or(c["globalconfig"], global)); err != nil {
		return nil, err
	}
	// The value "null" unsets a setting. It is removed only now, so that it has also kept the files from supplying a value.
	maps.DeleteFunc(c, func(_, value string) bool { return value == "null" })
	return c, nil
}

// nodePrefix returns the directory that Node.js is installed in.
func nodePrefix() string {
	node, err := exec.LookPath("node")
	if err == nil {
		node, err = filepath.EvalSymlinks(node)
	}
	if err != nil {
		return "/usr/local"
	}
	// The program is PREFIX/bin/node. Homebrew installs it below PREFIX/Cellar/, but configures npm with PREFIX.
	prefix, _, _ := strings.Cut(filepath.Join(node, "../.."), "/Cellar/")
	return prefix
}

// addDefaults takes the settings that c lacks from a file, if that exists.
func (c Config) addDefaults(path string) error {
	content, err := textfile.Read(expandHome(path))
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, os.ErrPermission) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read npm's settings: %w", err)
	}
	for key, value := range parse(string(content)) {
		if _, ok := c[key]; !ok {
			c[key] = value
		}
	}
	return nil
}

func expandHome(path string) string {
	if strings.HasPrefix(path, "~/") {
		return os.Getenv("HOME") + path[1:]
	}
	return path
}

var (
	section     = regexp.MustCompile(`^\[[^\]]*\]\s*$`)            // a line such as [name]
	uncommented = regexp.MustCompile(`^(?:\\.|[^;#])*`)            // the text before the first ; or # that is not escaped
	escape      = regexp.MustCompile(`\\([\\;#])`)                 // an escaped backslash, ; or #
	reference   = regexp.MustCompile(`(\\*)\$\{([^${}?]+)(\??)\}`) // ${NAME} or ${NAME?}, with the backslashes before it
)

// parse reads npm's dialect of INI. A key without a value is "true", and each line key[]=value adds an item to a list.
func parse(text string) Config {
	c := Config{}
	for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
		if section.MatchString(line) {
			break // npm has no settings in sections
		}
		key, value, ok := strings.Cut(line, "=")
		if !ok {
			value = "true"
		}
		key, isList := strings.CutSuffix(expand(unquote(key)), "[]")
		value = expand(unquote(value))
		if isList && c[key] != "" {
			value = c[key] + "\n" + value
		}
		if key != "" {
			c[key] = value
		}
	}
	return c
}

// unquote removes the quotes around a key or a value, or else the comment after it.
func unquote(text string) string {
	text = strings.TrimSpace(text)
	var unquoted string
	switch {
	case len(text) > 1 && text[0] == '\'' && text[len(text)-1] == '\'':
		return text[1 : len(text)-1]
	case strings.HasPrefix(text, `"`) && json.Unmarshal([]byte(text), &unquoted) == nil:
		return unquoted
	}
	return strings.TrimSpace(escape.ReplaceAllString(uncommented.FindString(text), "$1"))
}

// expand replaces ${NAME} and ${NAME?}. If the variable is not set, the first stays and the second is empty. A backslash before the $
// prevents the replacement, and each pair of backslashes there stands for one.
func expand(text string) string {
	return reference.ReplaceAllStringFunc(text, func(match string) string {
		parts := reference.FindStringSubmatch(match)
		backslashes, optional := len(parts[1]), parts[3] != ""
		value, ok := os.LookupEnv(parts[2])
		if backslashes%2 == 1 || (!ok && !optional) {
			value = match[backslashes:]
		}
		return match[:backslashes/2] + value
	})
}
