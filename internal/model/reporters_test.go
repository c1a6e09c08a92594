package model_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// The tables have these texts without the fields beside them, so they must not change.
func TestStoredTextsNameTheirReporter(t *testing.T) {
	eu, us := &tidemarkv1.Workload{Kind: "Deployment", Namespace: "a", Name: "b"}, &tidemarkv1.Workload{Kind: "Job", Namespace: "a", Name: "b"}
	for reporter, text := range map[string]string{
		"server":        "two sources report it: Deployment a/b (source eu) and Job a/b (source us (2))",
		"source us (2)": "Deployment a/b (reported by source eu) and Job a/b (reported by source us (2))",
	} {
		assert.Equal(t, text, model.DescribeConflict(reporter, eu, "source eu", us, "source us (2)"))
		assert.Equal(t, reporter, (&model.Service{Conflict: text}).Reporter())
	}
	assert.Empty(t, (&model.Service{Conflict: "Deployment a/b and Job a/b"}).Reporter())
	assert.True(t, model.IsSource(&tidemarkv1.Component{Name: "source cron"}))
	assert.Equal(t, "source kubernetes 1a2b", model.PublicName("source kubernetes 1a2b in shop,bank", nil))
}

func TestFieldsNeedNoParticularWords(t *testing.T) {
	assert.Equal(t, "scanner", (&model.Service{Conflict: "a clash", ConflictReporter: "scanner"}).Reporter())
}

// Cut at the first " in ", these two clusters had one name, and each source deleted the other's services.
func TestClusterNameMayContainTheSeparatorOfNamespaces(t *testing.T) {
	const eu, us = "source kubernetes made in eu 1a2b", "source kubernetes made in us 3c4d"
	assert.True(t, model.HasPublicName(eu, eu))
	assert.True(t, model.HasPublicName(model.NameInNamespaces(eu, "shop"), eu))
	assert.False(t, model.HasPublicName(us, eu))
	assert.False(t, model.HasPublicName(model.NameInNamespaces(us, "shop"), eu))
}
