package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"syscall"

	"github.com/ClickHouse/ch-go/proto"
)

// The engine (the embedded ClickHouse) keeps the definition of each database and table in a small .sql file, which a full disk can destroy.
// This file prevents that, and explains it if it has happened.

var (
	// definingStatement matches, after any comments, the statements that write such a small file: a definition, a pending change of rows (a
	// mutation), or the counter of snapshots.
	definingStatement = regexp.MustCompile(`(?is)^(?:\s|--[^\n]*\n|/\*.*?\*/)*(?:CREATE|REPLACE|ATTACH|ALTER|DELETE|UPDATE)\b`)
	// freeingClause matches the forms of ALTER that write no such file, and free space. They must remain possible on a full disk.
	freeingClause = regexp.MustCompile(`(?i)\s(?:DROP\s+(?:DETACHED|PARTITION|PART)|UNFREEZE)\s`)
)

// checkDiskSpace refuses a statement that matches definingStatement if its file may not fit on the disk. The engine would ignore the failed
// write, and put an empty file in place of the good one. With an empty definition, it does not start again.
func (s *Server) checkDiskSpace(sql string) error {
	if !definingStatement.MatchString(sql) || freeingClause.MatchString(sql) {
		return nil
	}
	// Try to write a file. Asking the file system for its free space would miss quotas and the blocks that are reserved for root. Errors
	// other than a lack of space are left to the statement itself.
	file, err := os.CreateTemp(s.config.Directory, "write-test-")
	if err == nil {
		_, err = file.Write(make([]byte, 256<<10))
		err = errors.Join(err, file.Close(), os.Remove(file.Name()))
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return newException(proto.ErrNotEnoughSpace, err.Error())
	}
	return nil
}

// checkDefinitions returns an error if the definition of a database or table is empty.
func checkDefinitions(directory string) error {
	databases, _ := filepath.Glob(filepath.Join(directory, "metadata", "*.sql"))
	tables, _ := filepath.Glob(filepath.Join(directory, "metadata", "*", "*.sql"))
	for _, file := range append(databases, tables...) {
		if info, err := os.Stat(file); err == nil && info.Size() == 0 {
			return fmt.Errorf("%s is empty, as after a write to a full disk: restore a backup, or give up the rows and delete "+
				"each empty .sql file in %s, for a database also the link of its name in metadata", file, directory)
		}
	}
	return nil
}
