package plan_test

import (
	"os"
	"runtime/debug"
	"testing"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(800) // The simulations keep little, and would spend a fifth of their time collecting garbage.
	os.Exit(m.Run())
}
