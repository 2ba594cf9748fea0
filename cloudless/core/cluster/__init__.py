"""Decision logic for the control plane: finding coordinators, electing a leader and operating etcd."""
