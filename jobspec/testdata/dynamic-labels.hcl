# Each generated block is checked, and the type even if none is generated.
job "wrong" {
  group "main" {
    dynamic "task" {
      for_each = [["one"], []]
      labels   = task.value
      content {
        driver = "exec"
      }
    }
    dynamic "constraint" {
      for_each = [[], ["label"]]
      labels   = constraint.value
      content {
        attribute = "${attr.kernel.name}"
        value     = "linux"
      }
    }
    dynamic "tsk" {
      for_each = []
      content {}
    }
  }
}
