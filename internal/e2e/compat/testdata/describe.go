package main

import (
	"encoding/json"
	"fmt"
	"os"

	"github.com/alecthomas/kong"
)

// This file is compiled into cmd/tidemark of both versions. It prints, for each command, the facts that a script may rely on. The help
// leaves some of them out, such as the names of environment variables.
func init() {
	parser, err := newParser(&cli{})
	if err != nil {
		panic(err)
	}
	commands := map[string][]string{}
	describeCommand(parser.Model.Node, commands)
	if err := json.NewEncoder(os.Stdout).Encode(commands); err != nil {
		panic(err)
	}
	os.Exit(0)
}

func describeCommand(command *kong.Node, commands map[string][]string) {
	path := command.FullPath()
	var facts, required []string
	for i, argument := range command.Positional {
		facts = append(facts, describeValue(fmt.Sprintf("`%s` argument %d", path, i+1), argument)...)
		if argument.Required {
			required = append(required, fmt.Sprint("argument ", i+1))
		}
	}
	for _, flag := range command.Flags {
		name := fmt.Sprintf("%s `--%s`", path, flag.Name)
		facts = append(facts, describeValue(name, flag.Value)...)
		for _, variable := range flag.Envs {
			facts = append(facts, fmt.Sprintf("%s reads `%s`", name, variable))
		}
		if flag.Short != 0 {
			facts = append(facts, fmt.Sprintf("%s is also `-%c`", name, flag.Short))
		}
		if flag.Required {
			required = append(required, "--"+flag.Name)
		}
	}
	commands[path] = append(facts, fmt.Sprintf("`%s` requires %s", path, required))
	for _, child := range command.Children {
		describeCommand(child, commands)
	}
}

func describeValue(name string, value *kong.Value) []string {
	facts := []string{fmt.Sprint(name, " takes ", value.Target.Kind()), fmt.Sprintf("%s defaults to %q", name, value.Default)}
	if value.Enum != "" {
		for _, word := range value.EnumSlice() {
			facts = append(facts, name+" accepts "+word)
		}
	}
	return facts
}
