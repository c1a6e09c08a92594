package main

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// completionScripts make a shell call `tidemark __complete` with the words typed so far. If that prints nothing, the shell completes file
// names.
var completionScripts = map[string]string{
	"bash": `# To load it: source <(tidemark completion bash)
_tidemark() {
    mapfile -t COMPREPLY < <(tidemark __complete -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
complete -o default -F _tidemark tidemark
`,
	"zsh": `#compdef tidemark
# To load it: source <(tidemark completion zsh)
_tidemark() {
    local -a replies
    replies=(${(f)"$(tidemark __complete -- "${(@)words[2,CURRENT]}" 2>/dev/null)"})
    if (( $#replies )); then compadd -a replies; else _files; fi
}
compdef _tidemark tidemark
`,
	"fish": `# To load it: tidemark completion fish | source
function __tidemark
    set -l replies (tidemark __complete -- (commandline -opc)[2..-1] (commandline -ct) 2>/dev/null)
    if set -q replies[1]
        string join \n -- $replies
    else
        __fish_complete_path (commandline -ct)
    end
end
complete -c tidemark -f -a '(__tidemark)'
`,
}

// completionCmd prints the script for a shell.
type completionCmd struct {
	Shell string `arg:"" enum:"bash,zsh,fish" help:"Shell: ${enum}."`
}

// Run prints the script.
func (c *completionCmd) Run(stdout io.Writer) error {
	_, err := io.WriteString(stdout, completionScripts[c.Shell])
	return err
}

// completeCmd prints completions of the last word.
type completeCmd struct {
	Words []string `arg:"" optional:""`
	clientFlags
}

// Run prints one completion per line.
func (c *completeCmd) Run(ctx context.Context, stdout io.Writer, app *kong.Kong) error {
	if len(c.Words) == 0 {
		return nil
	}
	before, last := c.Words[:len(c.Words)-1], c.Words[len(c.Words)-1]
	// Follow the earlier words through kong's tree of commands, to find the command that is being typed. The value of --server is kept,
	// because the names of services are completed by asking that server.
	command := app.Model.Node
	var flag *kong.Flag // the flag whose value is the next word, or nil
	for _, word := range before {
		if flag != nil {
			if flag.Name == "server" {
				c.Server = word
			}
			flag = nil
		} else if strings.HasPrefix(word, "-") {
			flag = findFlag(command, word)
		} else if child := findCommand(command, word); child != nil {
			command = child
		}
	}
	lines := ""
	for _, word := range c.complete(ctx, command, flag, last) {
		// Names come from the server. One with control characters is left out, as the shell would print it unescaped.
		if strings.HasPrefix(word, last) && printable.Text(word) == word {
			lines += word + "\n"
		}
	}
	_, err := io.WriteString(stdout, lines)
	return err
}

// complete returns all candidates: values of the flag, if there is one, or else flags, commands or services.
func (c *completeCmd) complete(ctx context.Context, command *kong.Node, flag *kong.Flag, last string) []string {
	var words []string
	switch {
	case flag != nil:
		return flag.EnumSlice()
	case strings.HasPrefix(last, "-"):
		for _, flags := range command.AllFlags(true) {
			for _, flag := range flags {
				words = append(words, "--"+flag.Name)
			}
		}
	case len(command.Children) > 0:
		for _, child := range command.Children {
			if !child.Hidden {
				words = append(words, child.Name)
			}
		}
	case len(command.Positional) > 0 && command.Positional[0].Name == "service":
		return c.services(ctx, last)
	case len(command.Positional) > 0:
		return command.Positional[0].EnumSlice()
	}
	return words
}

// services asks the server for the first services with the prefix.
func (c *completeCmd) services(ctx context.Context, prefix string) []string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	pattern := prefix + "*"
	// A service is named tenant/name, and a pattern without a slash matches only the name. The prefix "sh" may also be the start of a
	// tenant such as shop, so the request has both "sh*/*" and "sh*".
	if !strings.Contains(prefix, "/") {
		pattern += "/*"
	}
	var names []string
	_ = c.withClient(ctx, func(client *tidemark.Client) error { // after an error there are no completions
		page, err := client.ListRecommendations(ctx, &tidemarkv1.ListRecommendationsRequest{
			Filter: &tidemarkv1.Filter{Services: []string{pattern, prefix + "*"}}, PageSize: 1000,
		})
		for _, recommendation := range page.GetRecommendations() {
			names = append(names, recommendation.GetService())
		}
		return err
	})
	return names
}

// findFlag returns the flag that a word names and whose value is the next word.
func findFlag(command *kong.Node, word string) *kong.Flag {
	for _, flag := range slices.Concat(command.AllFlags(false)...) {
		if (word == "--"+flag.Name || word == "-"+string(flag.Short)) && !flag.IsBool() {
			return flag
		}
	}
	return nil
}

func findCommand(command *kong.Node, name string) *kong.Node {
	i := slices.IndexFunc(command.Children, func(child *kong.Node) bool { return child.Name == name })
	if i < 0 {
		return nil
	}
	return command.Children[i]
}
