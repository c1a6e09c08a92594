package main

import (
	"fmt"
	"net/url"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"k8s.io/apimachinery/pkg/util/validation"
)

// This file has the types and checks for flag values that several commands share.

// enumWord is the value of a flag for a protobuf enum, which people may type in upper or lower case. The library kong, which parses the
// command line, checks it against the flag's tag enum.
type enumWord string

// UnmarshalText makes "no-data" and "NO_DATA" the same.
func (w *enumWord) UnmarshalText(typed []byte) error { //nolint:unparam // The interface has the result.
	*w = enumWord(strings.ToUpper(strings.ReplaceAll(string(typed), "-", "_")))
	return nil
}

// durationMapper reads flags with a duration. They have the same syntax as in policy files, which includes days: 8d.
func durationMapper(parse func(string) (time.Duration, error)) kong.MapperFunc {
	return func(flag *kong.DecodeContext, target reflect.Value) error {
		var text string
		if err := flag.Scan.PopValueInto("duration", &text); err != nil {
			return err
		}
		duration, err := parse(text)
		target.SetInt(int64(duration))
		return err
	}
}

// readURL reads a flag with the URL of an HTTP server. It requires http or https, because url.Parse accepts "localhost:9090" and takes
// localhost for the scheme.
func readURL(flag *kong.DecodeContext, target reflect.Value) error {
	var text string
	if err := flag.Scan.PopValueInto("url", &text); err != nil {
		return err
	}
	address, err := url.Parse(text)
	if err != nil || address.Host == "" || (address.Scheme != "http" && address.Scheme != "https") {
		return fmt.Errorf("%q is not the URL of an HTTP server: write one such as http://localhost:9090", text)
	}
	target.Set(reflect.ValueOf(address))
	return nil
}

// isPipe reports whether a file can be read only once.
func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}

// checkNamespaces validates the values of --namespace.
func checkNamespaces(namespaces []string) error {
	for _, namespace := range namespaces {
		if problems := validation.IsDNS1123Label(namespace); len(problems) > 0 {
			return fmt.Errorf("--namespace: %q is not the name of a namespace: %s", namespace, strings.Join(problems, "; "))
		}
	}
	return nil
}
