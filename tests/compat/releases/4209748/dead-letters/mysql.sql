CREATE TABLE `bills` (
  `cents` bigint(20) DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `bills` VALUES
(1),
(6);
CREATE TABLE `tenure_dead_letter` (
  `group_name` varbinary(255) NOT NULL,
  `id` varbinary(255) NOT NULL,
  `topic` varbinary(255) NOT NULL,
  `partition_index` bigint(20) NOT NULL,
  `record_offset` bigint(20) NOT NULL,
  `timestamp_ms` bigint(20) DEFAULT NULL,
  `record_key` longblob DEFAULT NULL,
  `record_value` longblob DEFAULT NULL,
  `headers` longtext NOT NULL,
  `reason` longtext NOT NULL,
  `rejected_at` datetime NOT NULL DEFAULT current_timestamp(),
  PRIMARY KEY (`group_name`,`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO `tenure_dead_letter` VALUES
(0x73686F70,0x77637A496737554F536A4F345748514E514E66467A412F302F31,0x6F7264657273,0,1,1798370757452,0x275C00FF,0x2D32,'[[\"it\'s €\",\"2d32\"]]','it\'s a refund in €','2026-12-27 11:26:18'),
(0x73686F70,0x77637A496737554F536A4F345748514E514E66467A412F302F32,0x6F7264657273,0,2,1798370757452,0x275C00FF,0x275C00FF,'[[\"it\'s €\",\"275c00ff\"]]','cannot decode JSON: expected value at line 1 column 1','2026-12-27 11:26:18'),
(0x73686F70,0x77637A496737554F536A4F345748514E514E66467A412F302F33,0x6F7264657273,0,3,1798370757452,NULL,NULL,'[[\"it\'s €\",null]]','the record is a tombstone: accept it with Message<Option<T>>','2026-12-27 11:26:18'),
(0x73686F70,0x77637A496737554F536A4F345748514E514E66467A412F302F34,0x6F7264657273,0,4,1798370757452,0x275C00FF,0x2D35,'[[\"it\'s €\",\"2d35\"]]','it\'s a refund in €','2026-12-27 11:26:19');
CREATE TABLE `tenure_fence` (
  `resource` varbinary(1024) NOT NULL,
  `epoch` bigint(20) NOT NULL CHECK (`epoch` > 0),
  `holder` varbinary(255) NOT NULL,
  `next_offset` bigint(20) DEFAULT NULL CHECK (`next_offset` >= 0),
  `sequence` bigint(20) NOT NULL DEFAULT 0,
  `displaced` bigint(20) DEFAULT NULL,
  PRIMARY KEY (`resource`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `tenure_fence` VALUES
(0x73686F702F77637A496737554F536A4F345748514E514E66467A412F30,3683063331385344,0x6D2D30383063306534336564343862306366,6,5,NULL);
CREATE TABLE `tenure_fence_leader_epoch` (
  `resource` varbinary(1024) NOT NULL,
  `next_offset` bigint(20) NOT NULL,
  `leader_epoch` int(11) DEFAULT NULL,
  PRIMARY KEY (`resource`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `tenure_fence_leader_epoch` VALUES
(0x73686F702F77637A496737554F536A4F345748514E514E66467A412F30,6,0);
