package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const referenceHeader = `<!-- Generated from the command line by: make docs -->

# Commands and flags

Every flag can also come from the [environment or a config file](formats.md#configuration). What several commands share is
explained under the first of them.
`

func flagRow(flag *kong.Flag) string {
	escape := strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`)
	return fmt.Sprintf("| `%s` | %s |\n", flag, escape.Replace(formatHelp(flag.Value)))
}

func flagTable(flags []*kong.Flag) string {
	if len(flags) == 0 {
		return ""
	}
	table := "\n| Flag | Meaning |\n|---|---|\n"
	for _, flag := range flags {
		table += flagRow(flag)
	}
	return table
}

// explanations has the command under which the page first has each explanation of a flag or an argument.
type explanations map[string]string

// of explains the arguments and flags of a command that are new to the page, and refers to an earlier command for the others.
func (e explanations) of(command string, arguments []*kong.Positional, flags []*kong.Flag) (text string) {
	shared := map[string][]string{}
	isNew := func(name, explanation string) bool {
		if earlier, ok := e[explanation]; ok {
			shared[earlier] = append(shared[earlier], "`"+name+"`")
			return false
		}
		e[explanation] = command
		return true
	}
	for _, argument := range arguments {
		paragraph := fmt.Sprintf("\n`%s`: %s\n", argument.Summary(), strings.ReplaceAll(argument.Help, "*", `\*`))
		if isNew(argument.Summary(), paragraph) {
			text += paragraph
		}
	}
	var own []*kong.Flag
	for _, flag := range flags {
		if isNew("--"+flag.Name, flagRow(flag)) {
			own = append(own, flag)
		}
	}
	text += flagTable(own)
	for _, earlier := range slices.Sorted(maps.Keys(shared)) {
		link := fmt.Sprintf("[%s](#%s)", strings.TrimPrefix(earlier, "tidemark "), strings.ReplaceAll(earlier, " ", "-"))
		text += fmt.Sprintf("\nAs for %s: %s.\n", link, strings.Join(shared[earlier], ", "))
	}
	return text
}

func visibleFlags(node *kong.Node) []*kong.Flag {
	return slices.DeleteFunc(slices.Clone(node.Flags), func(flag *kong.Flag) bool { return flag.Hidden })
}

func TestReferenceListsEveryFlag(t *testing.T) {
	parser, err := newParser(new(cli))
	require.NoError(t, err)
	page := referenceHeader + "\n## Global flags\n" + flagTable(visibleFlags(parser.Model.Node))

	// Flags that many commands have are listed once.
	shared := []struct {
		name  string
		from  any
		flags []*kong.Flag
	}{{name: "Client", from: new(clientFlags)}, {name: "ClickHouse", from: new(clickhouse.Config)}}
	for i, set := range shared {
		shared[i].flags = kong.Must(set.from, kong.NoDefaultHelp()).Model.Flags
		page += "\n## " + set.name + " flags\n" + flagTable(shared[i].flags)
	}

	explained := explanations{}
	for _, command := range parser.Model.Leaves(true) {
		name := regexp.MustCompile(` \(.*?\)`).ReplaceAllString(command.FullPath(), "")
		page += fmt.Sprintf("\n## %s\n\n%s\n", name, command.Help)
		flags := visibleFlags(command)
		for _, set := range shared {
			rest := slices.DeleteFunc(slices.Clone(flags), func(flag *kong.Flag) bool {
				return slices.ContainsFunc(set.flags, func(other *kong.Flag) bool { return other.Name == flag.Name && other.Default == flag.Default })
			})
			if len(flags)-len(rest) == len(set.flags) {
				flags = rest
				page += fmt.Sprintf("[%s flags](#%s-flags) apply.\n", set.name, strings.ToLower(set.name))
			}
		}
		page += explained.of(name, command.Positional, flags)
	}
	doctest.Generated(t, "docs/reference/flags.md", page)
}

func TestManualNamesOnlyCommandsAndFlagsThatExist(t *testing.T) {
	parser, err := newParser(new(cli))
	require.NoError(t, err)
	commandLine := regexp.MustCompile("(?m)(?:^ *|`|-- )tidemark ([a-z][^`#|\n]*)")
	for _, page := range doctest.Pages(t) {
		for _, match := range commandLine.FindAllStringSubmatch(strings.ReplaceAll(doctest.Read(t, page), "\\\n", ""), -1) {
			line, _, _ := strings.Cut(match[1], " -- ")
			node := parser.Model.Node
			for word := range strings.FieldsSeq(line) {
				if word == "help" {
					break
				}
				if name, isFlag := strings.CutPrefix(word, "--"); isFlag {
					name, _, _ = strings.Cut(name, "=")
					exists := slices.ContainsFunc(slices.Concat(node.AllFlags(false)...), func(flag *kong.Flag) bool { return flag.Name == name })
					require.True(t, exists, "%s: tidemark %s: no flag --%s", page, line, name)
				} else if len(node.Children) > 0 {
					i := slices.IndexFunc(node.Children, func(child *kong.Node) bool { return child.Name == word })
					require.NotEqual(t, -1, i, "%s: tidemark %s: no command %s", page, line, word)
					node = node.Children[i]
				}
			}
		}
	}
}
