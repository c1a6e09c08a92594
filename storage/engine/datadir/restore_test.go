package datadir_test

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/storage/engine/datadir"
)

// fixture returns a backup, and the tar archive in it.
func fixture(tb testing.TB) (backup, archive []byte) {
	backup, err := os.ReadFile("testdata/format1.tar.gz")
	require.NoError(tb, err)
	r, err := gzip.NewReader(bytes.NewReader(backup))
	require.NoError(tb, err)
	archive, err = io.ReadAll(r)
	require.NoError(tb, err)
	return backup, archive
}

func compress(content []byte) []byte {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, _ = w.Write(content)
	w.Close()
	return out.Bytes()
}

func stage(dir datadir.Dir, content []byte) error {
	backup, err := datadir.ReadBackup(bytes.NewReader(content))
	if err != nil {
		return err
	}
	return dir.Stage(backup)
}

func withOldData(t *testing.T) datadir.Dir {
	dir := datadir.Dir(t.TempDir())
	require.NoError(t, os.MkdirAll(filepath.Join(dir.Engine(), "old"), 0o700))
	return dir
}

func requireUnchanged(t *testing.T, dir datadir.Dir) {
	t.Helper()
	files, err := filepath.Glob(string(dir) + "/*/*")
	require.NoError(t, err)
	require.Equal(t, []string{filepath.Join(dir.Engine(), "old")}, files)
}

func TestBadBackupChangesNothing(t *testing.T) {
	backup, archive := fixture(t)
	edit := func(pattern, replacement string) []byte {
		return compress(regexp.MustCompile(pattern).ReplaceAll(archive, []byte(replacement)))
	}
	flip := func(at int) []byte {
		damaged := slices.Clone(backup)
		damaged[at] ^= 1
		return damaged
	}
	for name, test := range map[string]struct {
		content []byte
		says    string
	}{
		"empty":            {nil, "empty"},
		"text":             {[]byte("Error from server (NotFound)"), "not a backup"},
		"other archive":    {compress(archive[1024:]), "not a backup"},
		"half":             {backup[:len(backup)/2], "truncated"},
		"no trailer":       {backup[:len(backup)-8], "truncated"},
		"no last byte":     {backup[:len(backup)-1], "truncated"},
		"only a manifest":  {compress(archive[:1024]), "differ from its manifest"},
		"flipped bit":      {flip(len(backup) / 2), "damaged"},
		"flipped checksum": {flip(len(backup) - 6), "damaged"},
		"newer format":     {edit(`"format":1`, `"format":9`), "newer than this build"},
		"newer engine":     {edit(`"engine":"26`, `"engine":"99`), "newer than this build"},
		"newer schema":     {edit(`..","schema":1`, `","schema":999`), "newer than this build"},
		"too large":        {edit(`"created":".{20}",(.*"bytes":\d+)`, `                     ${1}000000000000`), "MiB free"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := withOldData(t)
			require.ErrorContains(t, stage(dir, test.content), test.says)
			requireUnchanged(t, dir)
		})
	}
}

func TestStagedRestoreSurvivesABadOneAndCanBeCancelled(t *testing.T) {
	backup, _ := fixture(t)
	dir := withOldData(t)
	require.NoError(t, stage(dir, backup))
	require.Error(t, stage(dir, backup[:len(backup)-1]))
	require.True(t, dir.HasStaged())
	require.NoError(t, dir.Cancel())
	requireUnchanged(t, dir)
}

func TestRestoreKilledBetweenItsRenamesIsCompleted(t *testing.T) {
	backup, _ := fixture(t)
	dir := withOldData(t)
	require.NoError(t, stage(dir, backup))
	require.NoError(t, os.Rename(dir.Engine(), filepath.Join(string(dir), "replaced-by-hand")))
	require.ErrorContains(t, dir.Cancel(), "interrupted")

	claim, err := dir.Claim()
	require.NoError(t, err)
	defer claim.Release()
	require.FileExists(t, filepath.Join(dir.Engine(), "metadata/tidemark/service_usage.sql"))
	_, err = dir.Claim()
	require.ErrorIs(t, err, datadir.ErrInUse)
	deleted, err := dir.Prune()
	require.NoError(t, err)
	require.Empty(t, deleted)
}

func FuzzStage(f *testing.F) {
	_, archive := fixture(f)
	f.Add(archive[:4096])
	f.Fuzz(func(t *testing.T, archive []byte) {
		dir := withOldData(t)
		if stage(dir, compress(archive)) == nil {
			require.NoError(t, dir.Cancel())
		}
		requireUnchanged(t, dir)
	})
}
