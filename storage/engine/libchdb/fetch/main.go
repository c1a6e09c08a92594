//go:build linux || darwin

// Command fetch downloads the shared library of the embedded ClickHouse for a platform, such as linux_amd64, to a file. The Makefile uses
// it.
package main

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/tidemark-project/tidemark/storage/engine/libchdb"
)

func main() {
	log.SetFlags(0)
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(args []string) error {
	if len(args) != 2 {
		return errors.New("usage: fetch OS_ARCH FILE")
	}
	engine, err := libchdb.For(args[0])
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return engine.Download(ctx, args[1], slog.Default())
}
