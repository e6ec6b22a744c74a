# A task that copies its rendered template to the file `seen`. The suite answers at its port.

variable "folder" { type = string }
variable "port" { type = number }

job "shop" {
  update { min_healthy_time = "1s" }

  group "shop" {
    network {
      port "http" { static = var.port }
    }

    service {
      name = "shop"
      port = "http"
      tags = ["v1"]

      check {
        type     = "http"
        path     = "/health"
        interval = "1s"
        timeout  = "5s"
      }
    }

    task "shop" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while cp local/page '${var.folder}/seen'; do sleep 0.5; done"]
      }

      template {
        data        = "{{ key `greeting` }}{{ range service `web` }} {{ .ID }}{{ end }}"
        destination = "local/page"
        change_mode = "noop"
      }
    }
  }
}
