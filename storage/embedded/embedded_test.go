package embedded_test

import (
	"log/slog"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/storage"
	"github.com/tidemark-project/tidemark/storage/embedded"
	"github.com/tidemark-project/tidemark/storage/engine/datadir"
)

// started is true in later rounds of go test -count.
var started bool

func TestEngineKeepsOthersOut(t *testing.T) {
	if os.Getenv("CHDB_LIB_PATH") == "" || started {
		t.Skip("needs CHDB_LIB_PATH, which make test sets, and a process that has not run the engine")
	}
	started = true
	directory := t.TempDir()
	engine, err := embedded.Start(t.Context(), directory, slog.Default())
	require.NoError(t, err)
	defer engine.Close()
	migrate := func(config storage.Config) error {
		db, err := storage.Open(config)
		require.NoError(t, err)
		defer db.Close()
		return db.Migrate(t.Context(), storage.Schema{})
	}

	require.NoError(t, migrate(engine.Config()))
	require.ErrorContains(t, migrate(storage.Config{Addr: engine.Config().Addr}), "password")
	dir := datadir.Dir(directory)
	require.NoError(t, migrate(storage.Config{Addr: []string{dir.Address()}, PasswordFile: dir.PasswordFile()}))
	_, err = embedded.Start(t.Context(), directory, slog.Default())
	require.ErrorContains(t, err, "in use")
	require.NoError(t, engine.Close())
}
