package main

import "runtime/debug"

// Builds without the Makefile take the version that Go records: the module's after "go install ...@VERSION", and the tag or
// commit in a checkout.
func init() {
	if info, ok := debug.ReadBuildInfo(); ok && version == "unknown" && info.Main.Version != "" && info.Main.Version != "(devel)" {
		version = info.Main.Version
	}
}
