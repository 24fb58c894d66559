CREATE TABLE `bills` (
  `cents` bigint(20) DEFAULT NULL,
  `content` text DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `bills` VALUES
(1,'(0, Some(1700000000000), 1) Some([39, 92, 0, 255]) [(\"it\'s €\", Some([39, 92, 0, 255]))]'),
(-2,'(1, Some(1700000000000), 2) Some([39, 92, 0, 255]) [(\"it\'s €\", Some([39, 92, 0, 255]))]');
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
CREATE TABLE `tenure_deferred` (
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
  `attempts` bigint(20) NOT NULL,
  `has_failed` tinyint(1) NOT NULL,
  `due_ms` bigint(20) NOT NULL,
  PRIMARY KEY (`group_name`,`id`),
  KEY `tenure_deferred_due` (`group_name`,`topic`,`partition_index`,`due_ms`,`record_offset`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO `tenure_deferred` VALUES
(0x73686F70,0x7359767355634B6B54513674765A4C463274664A76672F302F32,0x6F7264657273,0,2,1700000000000,0x275C00FF,0x2D35,'[[\"it\'s €\",\"275c00ff\"]]','it\'s a refund in €: deferred: retry after 3600s',1,0,1799568346977);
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
(0x73686F702F7359767355634B6B54513674765A4C463274664A76672F30,3685508600477697,0x6D2D32393833376436613835363761653831,3,5,3685508600477696);
CREATE TABLE `tenure_fence_leader_epoch` (
  `resource` varbinary(1024) NOT NULL,
  `next_offset` bigint(20) NOT NULL,
  `leader_epoch` int(11) DEFAULT NULL,
  PRIMARY KEY (`resource`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `tenure_fence_leader_epoch` VALUES
(0x73686F702F7359767355634B6B54513674765A4C463274664A76672F30,3,0);
CREATE TABLE `tenure_retried` (
  `group_name` varbinary(255) NOT NULL,
  `topic_id` varbinary(255) NOT NULL,
  `partition_index` bigint(20) NOT NULL,
  `epoch` bigint(20) NOT NULL,
  `first_offset` bigint(20) NOT NULL,
  `last_offset` bigint(20) NOT NULL,
  `record_count` bigint(20) NOT NULL,
  PRIMARY KEY (`group_name`,`topic_id`,`partition_index`,`epoch`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `tenure_retried` VALUES
(0x73686F70,0x7359767355634B6B54513674765A4C463274664A7667,0,3685508600477697,1,1,1);
CREATE TABLE `tenure_schema` (
  `digest` varchar(32) NOT NULL,
  PRIMARY KEY (`digest`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `tenure_schema` VALUES
('0741fef2b94890c13ecfb91f5b4bc896');
