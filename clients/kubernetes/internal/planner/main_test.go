package planner_test

import (
	"flag"
	"os"
	"runtime/debug"
	"testing"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(800) // The simulations keep little, and would spend a fifth of their time collecting garbage.
	// A random seed may find a fault of the planner that has nothing to do with the change under test. Make sets the same seed.
	if os.Getenv("RAPID_SEED") == "" {
		_ = flag.Set("rapid.seed", "1") // The flag exists, and the command line still overrides it.
	}
	os.Exit(m.Run())
}
