package main

import (
	"fmt"
	"os"

	"github.com/alecthomas/kong"
)

// This file is compiled into cmd/tidemark of both versions. It prints a line for each fact about the command line that a script
// may rely on. The help leaves some of them out, such as the names of environment variables.
func init() {
	parser, err := newParser(&cli{})
	if err != nil {
		panic(err)
	}
	describeCommand(parser.Model.Node)
	os.Exit(0)
}

func describeCommand(command *kong.Node) {
	path := command.FullPath()
	var required []string
	for i, argument := range command.Positional {
		describeValue(fmt.Sprintf("%s argument %d", path, i+1), argument)
		if argument.Required {
			required = append(required, fmt.Sprint("argument ", i+1))
		}
	}
	for _, flag := range command.Flags {
		name := path + " --" + flag.Name
		describeValue(name, flag.Value)
		for _, variable := range flag.Envs {
			fmt.Println(name, "reads", variable)
		}
		if flag.Short != 0 {
			fmt.Printf("%s is also -%c\n", name, flag.Short)
		}
		if flag.Required {
			required = append(required, "--"+flag.Name)
		}
	}
	fmt.Println(path, "requires", required)
	for _, child := range command.Children {
		describeCommand(child)
	}
}

func describeValue(name string, value *kong.Value) {
	fmt.Println(name, "takes", value.Target.Kind())
	fmt.Printf("%s defaults to %q\n", name, value.Default)
	if value.Enum != "" {
		for _, word := range value.EnumSlice() {
			fmt.Println(name, "accepts", word)
		}
	}
}
