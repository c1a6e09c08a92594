package teamview

import "time"

// answerTime stays as it is, because a writer that a busy machine keeps from answering would lose its Sizings.
func init() { askAgainAfter = answerTime + 10*time.Second }
