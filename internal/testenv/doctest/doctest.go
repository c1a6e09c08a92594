// Package doctest keeps the manual true: it runs the commands of its pages, and compares generated pages with their source.
// Pages are named by their path in the repository.
package doctest

import (
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// root is found before a test can change the working directory. The path of this file would not do, as -trimpath removes it.
var root = func() string {
	directory, _ := os.Getwd()
	for directory != filepath.Dir(directory) {
		if _, err := os.Stat(filepath.Join(directory, ".ci/run")); err == nil {
			break
		}
		directory = filepath.Dir(directory)
	}
	return directory
}()

// Path returns the absolute path of a file in the repository.
func Path(name string) string { return filepath.Join(root, name) }

// Read returns the content of a file in the repository.
func Read(tb testing.TB, name string) string {
	tb.Helper()
	content, err := os.ReadFile(Path(name))
	require.NoError(tb, err)
	return string(content)
}

// Pages returns the pages that users read.
func Pages(tb testing.TB) (pages []string) {
	tb.Helper()
	for _, pattern := range []string{"*.md", "*/README.md", "docs/*/*.md", "examples/*/*.md", "deploy/helm/*/*.md", "clients/*/internal/*/*.md"} {
		found, err := fs.Glob(os.DirFS(Path(".")), pattern)
		require.NoError(tb, err)
		pages = append(pages, found...)
	}
	return pages
}

// Generated fails unless a file has the content. Under `make docs` it writes the file instead.
func Generated(tb testing.TB, name, content string) {
	tb.Helper()
	if os.Getenv("UPDATE_DOCS") != "" {
		require.NoError(tb, os.WriteFile(Path(name), []byte(content), 0o644))
	}
	require.Equal(tb, content, Read(tb, name), "%s is out of date: run make docs", name)
}

// Block is a ```sh block of a page. A ```yaml block that begins with the path of a file as a comment is the command that writes it.
type Block struct {
	Script string
	Output string // of the ```text block after it, if there is one
}

var fileComment = regexp.MustCompile(`^# (\w[\w/-]*\.yaml)\n`)

// Blocks returns the blocks under a second-level heading, or those of the whole page if the heading is empty.
func Blocks(tb testing.TB, page, heading string) []Block {
	tb.Helper()
	text := Read(tb, page)
	if heading != "" {
		_, text, _ = strings.Cut(text, "\n## "+heading+"\n")
		text, _, _ = strings.Cut(text, "\n## ")
	}
	var blocks []Block
	for part := range strings.SplitSeq(text, "\n```") {
		switch language, content, _ := strings.Cut(part, "\n"); {
		case language == "sh":
			blocks = append(blocks, Block{Script: content})
		case language == "yaml" && fileComment.MatchString(content):
			blocks = append(blocks, writeFile(fileComment.FindStringSubmatch(content)[1], content))
		case language == "text" && len(blocks) > 0:
			blocks[len(blocks)-1].Output = content
		}
	}
	require.NotEmpty(tb, blocks, "%s has no commands under %q", page, heading)
	return blocks
}

func writeFile(name, content string) Block {
	script := "cat > " + name + " <<'EOF'\n" + content + "\nEOF"
	if directory := filepath.Dir(name); directory != "." {
		script = "mkdir -p " + directory + "\n" + script
	}
	return Block{Script: script}
}

// KeepsRunning reports whether the block is a command that runs until it is stopped, which its comment says.
func (b Block) KeepsRunning() bool { return strings.Contains(b.Script, "# keeps running") }

// Shell runs blocks with bash.
type Shell struct {
	Dir string
	Env []string // added to the test's
}

func (s Shell) command(tb testing.TB, script string) *exec.Cmd {
	command := exec.CommandContext(tb.Context(), "bash", "-euo", "pipefail", "-c", script)
	command.Dir, command.Env = s.Dir, append(os.Environ(), s.Env...)
	command.Cancel, command.WaitDelay = func() error { return command.Process.Signal(syscall.SIGTERM) }, time.Minute
	return command
}

// Run runs a block, which must succeed, and returns what it printed. A block with an output is repeated until it prints that.
// One that keeps running is awaited until it has printed its output, and is stopped when the test ends.
func (s Shell) Run(tb testing.TB, block Block) string {
	tb.Helper()
	run := func() ([]byte, error) { return s.command(tb, block.Script).CombinedOutput() }
	if block.KeepsRunning() {
		log := s.start(tb, block.Script)
		run = func() ([]byte, error) { return os.ReadFile(log) }
	}
	for deadline := time.Now().Add(3 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
		output, err := run()
		if err == nil && shows(string(output), block.Output) {
			return string(output)
		}
		if block.Output == "" || time.Now().After(deadline) {
			tb.Fatalf("%s\nerror: %v\nprinted:\n%s\nthe page shows:\n%s", block.Script, err, output, block.Output)
		}
	}
}

// start starts a command, and returns the file that has what it prints.
func (s Shell) start(tb testing.TB, script string) string {
	tb.Helper()
	log, err := os.Create(filepath.Join(tb.TempDir(), "log"))
	require.NoError(tb, err)
	command := s.command(tb, "exec "+script)
	command.Stdout = io.MultiWriter(log, tb.Output())
	command.Stderr = command.Stdout
	require.NoError(tb, command.Start())
	tb.Cleanup(func() {
		_ = command.Wait()
		_ = log.Close()
	})
	return log.Name()
}

// shows reports whether the output contains what a page shows, apart from spacing and from what "…" leaves out.
func shows(output, shown string) bool {
	output = strings.Join(strings.Fields(output), " ")
	for part := range strings.SplitSeq(shown, "…") {
		var found bool
		if _, output, found = strings.Cut(output, strings.Join(strings.Fields(part), " ")); !found {
			return false
		}
	}
	return true
}
