package agent

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
)

const (
	// TimestampHeader says when a request was signed, in seconds since 1970.
	TimestampHeader = "Tidemark-Timestamp"
	// SignatureHeader holds one signature for each secret: "v1=5257a8…,v1=b40c1d…".
	SignatureHeader = "Tidemark-Signature"

	signatureVersion = "v1="
	minSecret        = 16 // bytes; shorter ones can be guessed
)

// ErrSignature is wrapped by every error of VerifySignature.
var ErrSignature = errors.New("the request is not signed by the agent")

// VerifySignature is for the receiver of an agent's webhook, which passes the header and the body exactly as they arrived. It checks that
// the request was signed with the secret, at a time that differs from now by at most tolerance. Five minutes is a usual tolerance.
//
// In another language: split the header Tidemark-Signature at its commas. One of the parts must be "v1=" and the
// hexadecimal HMAC-SHA256, keyed with the secret, of the header Tidemark-Timestamp, a full stop, and the body. Compare in
// constant time. While one secret replaces another, the agent signs with both.
func VerifySignature(secret []byte, header http.Header, body []byte, now time.Time, tolerance time.Duration) error {
	if len(secret) == 0 {
		return fmt.Errorf("%w: no secret to check it with", ErrSignature)
	}
	timestamp := header.Get(TimestampHeader)
	seconds, err := strconv.ParseInt(timestamp, 10, 64)
	if err != nil {
		return fmt.Errorf("%w: %s is %q, not a number of seconds", ErrSignature, TimestampHeader, timestamp)
	}
	if age := now.Sub(time.Unix(seconds, 0)).Abs(); age > tolerance {
		return fmt.Errorf("%w: it was signed %v from now", ErrSignature, age.Round(time.Second))
	}
	want := signature(secret, timestamp, body)
	for part := range strings.SplitSeq(header.Get(SignatureHeader), ",") {
		if hmac.Equal([]byte(strings.TrimSpace(part)), []byte(want)) {
			return nil
		}
	}
	return fmt.Errorf("%w: no part of %s is right", ErrSignature, SignatureHeader)
}

// sign sets the headers that VerifySignature checks, if there are secrets.
func sign(header http.Header, secrets [][]byte, body []byte, now time.Time) {
	if len(secrets) == 0 {
		return
	}
	timestamp := strconv.FormatInt(now.Unix(), 10)
	var signatures []string
	for _, secret := range secrets {
		signatures = append(signatures, signature(secret, timestamp, body))
	}
	header.Set(TimestampHeader, timestamp)
	header.Set(SignatureHeader, strings.Join(signatures, ","))
}

func signature(secret []byte, timestamp string, body []byte) string {
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(timestamp + "."))
	mac.Write(body)
	return signatureVersion + hex.EncodeToString(mac.Sum(nil))
}

// readSecrets reads one secret from each file, without the spaces around it.
func readSecrets(files []string) ([][]byte, error) {
	var secrets [][]byte
	for _, file := range files {
		content, err := textfile.Read(file)
		if err != nil {
			return nil, fmt.Errorf("read the secret: %w", err)
		}
		secret := bytes.TrimSpace(content)
		if len(secret) < minSecret {
			return nil, fmt.Errorf("the secret in %s has %d bytes: use at least %d", file, len(secret), minSecret)
		}
		secrets = append(secrets, secret)
	}
	return secrets, nil
}
