// Package embedded runs ClickHouse inside the process, like "tidemark up".
//
// The engine is the shared library libchdb.so, for Linux and macOS, and needs no cgo. It is loaded from CHDB_LIB_PATH or from
// beside the program, or else downloaded once into the user's cache.
package embedded

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"

	"github.com/tidemark-project/tidemark/storage"
	"github.com/tidemark-project/tidemark/storage/engine"
	"github.com/tidemark-project/tidemark/storage/engine/datadir"
)

// Engine is a running ClickHouse. It listens on a free loopback port, with a password that only the owner of the data
// directory can read. That user can run "tidemark sql" and "tidemark backup" with --data meanwhile.
type Engine struct {
	address, password string
	stop              func() error
}

// Start opens or creates a data directory, of the same kind as that of "tidemark up --data", and starts ClickHouse on it. The context only
// limits the download of the library: the engine runs until [Engine.Close]. A process can start one engine, once.
func Start(ctx context.Context, directory string, logger *slog.Logger) (_ *Engine, err error) {
	if directory == "" {
		return nil, errors.New("the embedded ClickHouse needs a directory for its data")
	}
	if err := engine.Install(ctx, logger); err != nil {
		return nil, err
	}
	// Lock the directory, so that no other process uses it.
	claim, err := datadir.Dir(directory).Claim()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			claim.Release()
		}
	}()
	// If "tidemark restore" has unpacked a backup, it replaces the data now. replaced is where the old data has been moved.
	replaced, err := claim.Activate()
	if err != nil {
		return nil, err
	}
	if replaced != "" {
		logger.InfoContext(ctx, "restored a backup", "replaced_data", replaced)
	}

	password, err := claim.Password()
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	server, err := engine.Open(engine.Config{
		Directory: datadir.Dir(directory).Engine(),
		Password:  func() (string, error) { return password, nil },
	})
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	// Write the address into the directory, where other commands look for it.
	claim.Announce(listener.Addr().String())
	stop := sync.OnceValue(func() error {
		defer claim.Release()
		// Once the port is closed, another user could listen on it. So first stop other commands from sending the password there.
		claim.WithdrawPassword()
		return errors.Join(server.Close(), <-served)
	})
	return &Engine{address: listener.Addr().String(), password: password, stop: stop}, nil
}

// Config returns the address and the password, for [storage.Open].
func (e *Engine) Config() storage.Config {
	return storage.Config{Addr: []string{e.address}, Password: e.password}
}

// Close ends all queries and stops the engine.
func (e *Engine) Close() error { return e.stop() }
