// Package textfile reads the small files that people write, such as policies, schedules and tokens.
package textfile

import (
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxBytes is the size of the largest file that Read accepts.
const MaxBytes = 16 << 20

// Read returns the content of a file as UTF-8, without a byte-order mark. It also reads pipes.
func Read(path string) ([]byte, error) {
	return ReadAtMost(path, MaxBytes)
}

// ReadAtMost is like Read with another limit, which is a multiple of 1 MiB.
func ReadAtMost(path string, maxBytes int) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(Decode(file), int64(maxBytes)+1))
	if err != nil {
		return nil, err
	}
	if len(content) > maxBytes {
		return nil, fmt.Errorf("%s is larger than the limit of %d MiB", path, maxBytes>>20)
	}
	return content, nil
}

// Decode converts text that begins with a byte-order mark to UTF-8. Other text is unchanged.
func Decode(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}
