// Command image builds Tidemark's container image and pushes it, without a container engine. `make image` and
// `make image-push` run it; see docs/start/kubernetes.md.
package main

import (
	"io"
	"os"

	"github.com/alecthomas/kong"
)

func main() {
	var cli struct {
		Build buildCmd `cmd:"" help:"Write the image for one architecture to an archive."`
		Push  pushCmd  `cmd:"" help:"Push archives to a registry as one multi-architecture image."`
	}
	command := kong.Parse(&cli, kong.BindTo(os.Stdout, (*io.Writer)(nil)))
	command.FatalIfErrorf(command.Run())
}
