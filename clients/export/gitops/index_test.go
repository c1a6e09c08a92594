package gitops_test

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/export/gitops"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/gittest"
)

// git runs commands of Git, which semicolons separate.
func git(t *testing.T, directory, commands string) {
	t.Helper()
	for command := range strings.SplitSeq(commands, ";") {
		gittest.Run(t, directory, strings.Fields(command)...)
	}
}

func TestTheFilesAreThoseOfGit(t *testing.T) {
	testenv.Slow(t)
	const (
		commit = "add .; commit -m a; "
		change = "rm -r --cached many b/a.yaml; update-index --chmod=+x a.yaml; add -f ignored.yaml"
		split  = "config splitIndex.maxPercentChange 100; update-index --split-index; "
	)
	contents := files{".gitignore": "ignored.yaml", "long/" + strings.Repeat("a", 200) + ".yaml": ""}
	for name := range strings.FieldsSeq("a.yaml a/a.yaml a/b/c.yaml a-b.yaml b/a.yaml b/b.yaml ignored.yaml über.yaml z.yaml") {
		contents[name] = ""
	}
	for i := range 200 { // Their deletion fills whole words of a bitmap.
		contents[fmt.Sprintf("many/%d.yaml", i)] = ""
	}
	for name, commands := range map[string]string{
		"no index yet":      "status",
		"version 2":         commit + change,
		"version 3":         commit + "add -f --intent-to-add ignored.yaml",
		"version 4":         commit + "update-index --index-version 4; " + change,
		"caches":            commit + "config index.threads 2; update-index --untracked-cache; status; " + change,
		"newly split":       commit + split + "status",
		"split":             commit + split + change + "; update-index --skip-worktree z.yaml",
		"split version 4":   commit + "update-index --index-version 4; " + split + change,
		"a sparse checkout": commit + "sparse-checkout set a",
		"a sparse index":    commit + "sparse-checkout set --sparse-index a",
		"a conflict":        commit + "switch -c b; mv a.yaml b.yaml; commit -m b; switch -; mv a.yaml c.yaml; commit -m c; read-tree -m HEAD~ HEAD b",
	} {
		for _, hash := range []string{"sha1", "sha256"} {
			t.Run(name+" "+hash, func(t *testing.T) {
				top := filepath.Join(t.TempDir(), "repository")
				put(t, top, contents)
				git(t, top, "init --object-format "+hash+"; "+commands)
				var want []string
				for line := range strings.SplitSeq(gittest.Run(t, top, "ls-files", "-z", "-t", "*.yaml"), "\x00") {
					if state, name, ok := strings.Cut(line, " "); ok && state != "S" { // Git does not check that one out.
						want = append(want, name)
						put(t, top, files{name: ""})
					}
				}
				put(t, top, contents)
				put(t, top, files{"new.yaml": "", "a/new.yaml": ""})
				assert.ElementsMatch(t, slices.Compact(want), open(t, top).WritableFiles())
			})
		}
	}
}

func TestEachWorkTreeAndSubmoduleHasItsOwnIndex(t *testing.T) {
	testenv.Slow(t)
	above := t.TempDir()
	put(t, above, files{"inner/web.yaml": web, "base/a.yaml": "", "top/a/kustomization.yaml": "resources: [../base/inner/web.yaml]"})
	git(t, filepath.Join(above, "inner"), "init; add .; commit -m a")
	git(t, filepath.Join(above, "base"), "init; submodule add ../inner; add .; commit -m a")
	git(t, filepath.Join(above, "top"), "init; submodule add ../base; add .; commit -m a; worktree add ../linked")
	for _, name := range []string{"top", "linked"} {
		top := filepath.Join(above, name)
		git(t, top, "submodule update --init --recursive")
		put(t, top, files{"a/top.yaml": "", "a/linked.yaml": "", "base/new.yaml": "", "base/inner/new.yaml": ""})
		git(t, top, "add a/"+name+".yaml")

		repository := open(t, filepath.Join(top, "a"))
		assert.Equal(t, []string{"a/kustomization.yaml", "a/" + name + ".yaml"}, repository.WritableFiles())
		rendering, err := repository.Render(t.Context())
		require.NoError(t, err)
		assert.Len(t, rendering.Objects, 1, name)
		for _, untracked := range []string{"base/new.yaml", "base/inner/new.yaml"} {
			_, err = rendering.Read(untracked)
			require.ErrorContains(t, err, "Git does not track it")
		}
		assert.Equal(t, []string{"a.yaml"}, open(t, filepath.Join(top, "base")).WritableFiles())
	}

	put(t, above, files{"top/.git/modules/base/modules/inner/index": ""})
	_, err := gitops.Open(filepath.Join(above, "top"))
	require.ErrorContains(t, err, "modules/inner/index is damaged")
	require.NoError(t, os.RemoveAll(filepath.Join(above, "top")))
	_, err = gitops.Open(filepath.Join(above, "linked"))
	require.ErrorContains(t, err, "linked/.git leads to no directory of Git")
}

// unhashed returns an index with zeros for its checksum, as index.skipHash has it, and with further extensions.
func unhashed(index []byte, extensions ...string) string {
	return string(index[:len(index)-20]) + strings.Join(extensions, "") + strings.Repeat("\x00", 20)
}

// version4 returns an index whose paths each drop some bytes of the previous one, and add a suffix.
func version4(first string, count int, dropped, suffix string) string {
	index := binary.BigEndian.AppendUint32([]byte("DIRC\x00\x00\x00\x04"), uint32(count+1))
	fields := strings.Repeat("\x00", 62)
	return string(index) + fields + "\x00" + first + "\x00" + strings.Repeat(fields+dropped+suffix+"\x00", count) + strings.Repeat("\x00", 20)
}

// splitIndex returns an index without entries that deletes and replaces those of sharedIndex, by the words of two bitmaps.
func splitIndex(deleted, replaced []uint64) string {
	data := []byte(strings.Repeat("\x11", 20))
	for _, words := range [][]uint64{deleted, replaced} {
		data = binary.BigEndian.AppendUint64(data, uint64(len(words)))
		for _, word := range words {
			data = binary.BigEndian.AppendUint64(data, word)
		}
		data = append(data, 0, 0, 0, 0)
	}
	return unhashed(gittest.Index(), "link", string(binary.BigEndian.AppendUint32(nil, uint32(len(data)))), string(data))
}

const (
	sharedIndex = ".git/sharedindex.1111111111111111111111111111111111111111"
	oneWord     = 1 << 33 // the marker of a bitmap that one uncompressed word follows
)

func TestADamagedIndexIsRefusedByName(t *testing.T) {
	whole := gittest.Index("a.yaml", "b.yaml")
	for _, test := range []struct{ index, shared, cause string }{
		{index: unhashed(whole)},
		{index: "", cause: "it ends too early"},
		{index: string(whole[:len(whole)-1]), cause: "its checksum is wrong"},
		{index: strings.Replace(string(whole), "a.yaml", "c.yaml", 1), cause: "its checksum is wrong"},
		{index: unhashed(whole[:100]), cause: "it ends too early"},
		{index: "DIRC\x00\x00\x00\x02\xff\xff\xff\xff" + unhashed(whole)[12:], cause: "it ends too early"},
		{index: "DIRC\x00\x00\x00\x05" + unhashed(whole)[8:], cause: "the versions 2 to 4"},
		{index: unhashed(whole, "next\x00\x00\x00\x00"), cause: "it needs an extension"},
		{index: unhashed(whole, "TREE\xff\xff\xff\xff"), cause: "it ends too early"},
		{index: string(gittest.Index("../a.yaml")), cause: "an invalid path"},
		{index: string(gittest.Index(strings.Repeat("a", 4097))), cause: "a path of more than 4096 bytes"},
		{index: version4("a", 5000, "\x00", "/aaaaaaaaa"), cause: "a path of more than 4096 bytes"},
		{index: version4(strings.Repeat("a/", 2000), 35_000, "\x01", "a"), cause: "more than 128 MiB together"},
		{index: version4("a", 1, "\x02", "b"), cause: "an invalid path"},
		{index: splitIndex(nil, nil), cause: "1111 is missing"},
		{index: splitIndex(nil, nil), shared: "a", cause: "1111: it ends too early"},
		{index: splitIndex([]uint64{oneWord, 0b100}, nil), shared: string(whole), cause: "its shared index does not have"},
		{index: splitIndex([]uint64{1<<33 - 1}, nil), shared: string(whole), cause: "its shared index does not have"},
		{index: splitIndex(nil, []uint64{oneWord, 0b1}), shared: string(whole), cause: "replaces more entries than it has"},
	} {
		top := write(t, files{"a.yaml": ""})
		put(t, top, files{".git/index": test.index})
		if test.shared != "" {
			put(t, top, files{sharedIndex: test.shared})
		}
		if test.cause == "" {
			assert.Equal(t, []string{"a.yaml"}, open(t, top).WritableFiles())
			continue
		}
		_, err := gitops.Open(top)
		require.ErrorContains(t, err, ".git/index is damaged", test.cause)
		require.ErrorContains(t, err, test.cause)
	}
}

func FuzzIndex(f *testing.F) {
	shared := []byte(unhashed(gittest.Index("a.yaml", "b/c.yaml")))
	f.Add(shared, shared, false)
	f.Add([]byte(version4("a/b", 3, "\x01", "cd")), shared, false)
	f.Add([]byte(splitIndex([]uint64{oneWord, 0b10}, []uint64{0})), shared, false)
	f.Add([]byte("DIRC\x00\x00\x00\x03\x00\x00\x00\x01"+strings.Repeat("\x00", 72)+"\x40\x01\x40\x00a"+strings.Repeat("\x00", 35)), shared, true)
	f.Fuzz(func(t *testing.T, index, shared []byte, usesSHA256 bool) {
		for _, name := range gitops.PathsInIndex(index, shared, usesSHA256) {
			require.LessOrEqual(t, len(name), 4096)
			require.NotContains(t, strings.Split(name, "/"), "..")
			require.False(t, name == "" || name[0] == '/', name)
		}
	})
}
