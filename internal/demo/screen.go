package demo

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"
	"unicode"

	"golang.org/x/term"
)

// screen prints lines for people, in colours if it is a terminal.
type screen struct {
	out     io.Writer
	began   time.Time
	colours bool
	mu      *sync.Mutex
}

// style is the ANSI code of how a line looks.
type style string

const (
	plain style = "0"
	bold  style = "1"
	dim   style = "2"
	red   style = "31"
	green style = "32"
	blue  style = "34"
	cyan  style = "36"
)

func newScreen(out io.Writer) screen {
	file, ok := out.(*os.File)
	colours := ok && term.IsTerminal(int(file.Fd())) && os.Getenv("NO_COLOR") == ""
	return screen{out: out, began: time.Now(), colours: colours, mu: &sync.Mutex{}}
}

// say prints a line with the time since the beginning.
func (s *screen) say(style style, format string, values ...any) {
	text := strings.Map(func(r rune) rune {
		if !unicode.IsGraphic(r) { // recorded names may contain anything
			return unicode.ReplacementChar
		}
		return r
	}, fmt.Sprintf(format, values...))
	if s.colours {
		text = "\x1b[" + string(style) + "m" + text + "\x1b[0m"
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Fprintf(s.out, "%6.1fs  %s\n", time.Since(s.began).Seconds(), text)
}
