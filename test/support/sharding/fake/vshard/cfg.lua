return {check = function(cfg) cfg.box_cfg_mode = 'auto' return cfg end}
