package main

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/recommender"
)

// hpaEdits is what an owner has made of a workload's HPA, by the minute of the edit.
type hpaEdits map[int]*hpa

// editable returns a copy of a workload, whose HPA and containers its owner may change.
func editable(w *workload) *workload {
	edited := new(*w)
	edited.containers = slices.Clone(w.containers)
	if w.hpa != nil {
		edited.hpa = w.hpa.clone()
	}
	return edited
}

// newTidemark returns a Tidemark whose owner follows its advice. The HPAs that result are added to the edits, so that the owner of a
// VPA can make the same ones.
func (e hpaEdits) newTidemark(w *workload) sizer {
	t := newTidemark(w).(*tidemark)
	t.edits = e
	return t
}

// follow makes the edits that are advised for a container, as its owner would.
func (t *tidemark) follow(all []recommender.OwnerAdvice, p *play, container int) {
	for _, advice := range all {
		switch advice.Kind {
		case recommender.AdviceHeap:
			c := &p.containers[container]
			c.settingShare = float64(advice.Advised) / float64(c.MemoryRequest)
			t.services[container].engine = p.engine(c)
		case recommender.AdviceMinimum:
			p.hpa.minReplicas = int(advice.Advised)
		case recommender.AdviceTarget:
			p.hpa.onCPU().percent = int32(advice.Advised)
		case recommender.AdviceValue:
			m := p.hpa.onCPU()
			m.percent, m.value = 0, advice.Advised
		}
	}
	if p.hpa != nil {
		t.edits[p.minute] = p.hpa.clone()
	}
}

func (h *hpa) onCPU() *metric {
	return &h.metrics[slices.IndexFunc(h.metrics, func(m metric) bool { return m.resource == corev1.ResourceCPU })]
}
